package main

import "ticketing.example/internal/test/servertest"

// measureHistory measures the CPU and heap overhead of the server's lock history, relative to HISTORY=false.
// It measures CPU per pair (an uncontended acquire and release) and per hand-over of a contended key, with 16
// connections × 64 requests in flight.
func measureHistory(o *options, out *figures) error {
	contended := pipelined.work()
	contended.wait, contended.contended = 255, 16 // wait up to 255 s for one of 16 keys
	for _, load := range []struct {
		title string
		workload
	}{{"CPU per pair", pipelined.work()}, {"CPU per hand-over", contended}} {
		all, err := compareSubjects(o, load.workload, ticketing(1), ticketing(1, "HISTORY=false"))
		if err != nil {
			return err
		}
		out.note(load.title+", 16×64", all[0].relativeTo(all[1], serverCPU)).atMost(1.06)
	}
	if o.quick {
		return nil
	}
	return o.withRig(func(r *rig) error {
		without, err := heapAfterExpiries(r, "HISTORY=false")
		if err != nil {
			return err
		}
		with, err := heapAfterExpiries(r, "HISTORY=true")
		out.note("added heap, MB", spreadOf(float64(with-without)/1e6)).atMost(11)
		return err
	})
}

// heapAfterExpiries returns the server's heap size after enough leases have expired to fill the history three
// times. Keys and holder names are all distinct and of maximum length.
func heapAfterExpiries(r *rig, setting string) (int, error) {
	p, addr, err := r.startGateway(setting)
	if err != nil {
		return 0, err
	}
	c, err := r.dialHTTP(addr)
	for i := 0; i < 36_000 && err == nil; i++ {
		_, err = c.post("/v1/acquire", `{"key":"%0128d","name":"%096d","lease_seconds":1}`, i, i)
	}
	if err != nil {
		return 0, err
	}
	servertest.Until(func() bool { return p.gauge("keys") == 0 })
	used, err := p.Footprint()
	return used.Heap, err
}
