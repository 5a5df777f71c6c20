//go:build debug

package client

import (
	"testing"

	"ticketing.example/internal/base/invariants"
)

// In a debug build, each of these misuses of a call fails an assertion.
func TestDebugBuildCatchesMisusedCalls(t *testing.T) {
	for name, mistake := range map[string]func(*Client, *call){
		"freed twice":         func(c *Client, k *call) { c.free(k); c.free(k) },
		"freed while flying":  func(c *Client, k *call) { k.state.Store(callInFlight); c.free(k) },
		"sent after settling": func(_ *Client, k *call) { k.complete(outcomeBusy, nil); k.state.Store(callInFlight) },
		"two verdicts":        func(_ *Client, k *call) { k.complete(outcomeBusy, nil); k.complete(outcomeGranted, nil) },
		"delivered unsettled": func(c *Client, k *call) { c.deliver(k) },
	} {
		t.Run(name, func(t *testing.T) {
			c := new(Client)
			k := c.newCall(kindAcquire, 1, "k", never)
			defer func() {
				if _, ok := recover().(invariants.Violation); !ok {
					t.Error("not found")
				}
			}()
			mistake(c, k)
		})
	}
}
