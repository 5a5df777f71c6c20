package main

import (
	"os"
	"testing"
)

func TestOtherDevicesAreNoTerminals(t *testing.T) {
	for _, path := range []string{os.DevNull, "/dev/zero"} {
		device, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		defer device.Close()
		if isTerminal(device) {
			t.Errorf("%s counts as a terminal", path)
		}
	}
}
