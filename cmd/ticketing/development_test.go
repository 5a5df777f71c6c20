package main

import "testing"

// A second look-up could succeed, or give another address.
func TestDevelopmentBindsOnlyWhatItHasChecked(t *testing.T) {
	c := serveCmd{ListenAddr: "localhost:5225"}
	c.ClusterName.Given, c.ClusterName.Value = true, "ticketing"
	if err := c.limitToDevelopment(t.Context()); err != nil || c.ListenAddr != "127.0.0.1:5225" {
		t.Errorf("%s is left to be looked up again: %v", c.ListenAddr, err)
	}
	c.AdminAddr = "no..name:5280" // no resolver is asked for it
	if err := c.limitToDevelopment(t.Context()); err == nil {
		t.Error("a name that could not be looked up has passed")
	}
}
