package conform

import (
	"strconv"
	"strings"
	"time"

	"ticketing.example/codec"
)

func decimal(n uint64) string { return strconv.FormatUint(n, 10) }

// inputCases test how a client rounds and validates durations and keys.
var inputCases = []Case{
	{
		Name: "durations are rounded up to whole seconds",
		Rule: "client-rules.md §1",
		Why:  "Rounded down, a lease ends before the work does, and a short wait becomes none.",
		Core: true,
		run: func(r *run) {
			s := r.serve()
			for i, c := range []struct {
				acquireParams
				wait, lease uint8
			}{
				{acquireParams{wait: 0, lease: 1}, 0, 1},
				{acquireParams{wait: 0.2, lease: 0.2}, 1, 1},
				{acquireParams{wait: 2, lease: 249.1}, 2, 250},
				{acquireParams{wait: 254.5, lease: 250}, 255, 250},
			} {
				key := "rounding-" + strconv.Itoa(i)
				attempt := r.acquireFor(key, c.acquireParams)
				attempt.want(granted)
				if f := r.awaitFirst(s, codec.OpAcquire, key); f.Wait != c.wait || f.Lease != c.lease {
					fail := r.fail
					if f.Lease == c.lease && time.Since(attempt.startedAt) >= shortestDeadline { // the client may have used up part of the wait
						fail = r.failSlow
					}
					fail("a wait of %v s and a lease of %v s were sent as %d and %d, want %d and %d",
						c.acquireParams.wait, c.acquireParams.lease, f.Wait, f.Lease, c.wait, c.lease)
				}
			}
		},
	},
	{
		Name: "durations out of range are refused and not changed",
		Rule: "client-rules.md §1",
		Why:  "A caller that asks for an hour and gets 250 s finds out when two programs are at work.",
		Core: true,
		run: func(r *run) {
			s := r.serve()
			for _, t := range []acquireParams{
				{wait: -1, lease: 30}, {wait: 255.1, lease: 30}, {wait: 256, lease: 30},
				{wait: 30, lease: 0}, {wait: 30, lease: -1}, {wait: 30, lease: 250.1}, {wait: 30, lease: 286},
				{wait: 30, lease: 30, budget: -1}, {wait: 30, lease: 30, budget: 31}, {wait: 30, lease: 250, budget: 251},
			} {
				c := r.acquireFor("k", t)
				c.what += " with " + describeParams(t)
				c.want(notExecuted)
			}
			r.wantNothingSent(s)
		},
	},
	{
		Name: "keys arrive byte for byte",
		Rule: "protocol.md §2",
		Why:  "Two programs that change a key in different ways hold two locks and believe that it is one.",
		Core: true,
		run: func(r *run) {
			s := r.serve()
			for _, key := range []string{"x", strings.Repeat("k", 128), strings.Repeat("é", 64), "e\u0301", "Größe", "a\tb\x00c", "𝛑/£"} {
				c := r.lock(key, defaultParams)
				r.release(c).want(released)
				r.awaitFirst(s, codec.OpAcquire, key)
			}
		},
	},
	{
		Name: "keys that the protocol cannot carry are refused",
		Rule: "client-rules.md §1",
		Why:  "The server would close the connection, and with it the calls of others. A key that ends in a carriage return is another key than it seems.",
		Core: true,
		run: func(r *run) {
			s := r.serve()
			for _, key := range []string{"", " ", "a b", "a\nb", "a\r", strings.Repeat("k", 129), strings.Repeat("é", 65)} {
				r.acquire(key).want(notExecuted)
			}
			r.wantNothingSent(s)
		},
	},
}

func describeParams(t acquireParams) string {
	text := func(s seconds) string { return strconv.FormatFloat(float64(s), 'g', -1, 64) }
	return "wait " + text(t.wait) + ", lease " + text(t.lease) + ", budget " + text(t.budget)
}
