package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"ticketing.example/auth"
	"ticketing.example/client"
	"ticketing.example/internal/test/servertest"
)

var deploymentNames = map[int]string{1: "one node", 3: "three nodes"}

// measureClientCost compares the CPU of all nodes for a plain lock with that of the earlier binary.
func measureClientCost(o *options) (all []finding, err error) {
	if o.before == "" {
		return nil, nil
	}
	old := *o
	old.binary = o.before
	plain := func(d *deployment) load { return goCalls{d, 64} }
	for _, nodes := range []int{1, 3} {
		both := []*contestant{{id: "before", open: openDeployment(&old, nodes, plain)}, {open: openDeployment(o, nodes, plain)}}
		if err := compete(o, both); err != nil {
			return nil, err
		}
		all = append(all, finding{What: deploymentNames[nodes], Value: figuresOf(both, "before")[1].Ratio, Bound: 1.1})
	}
	for _, sh := range []shape{{64, 1}, {16, 64}} {
		frames := func(d *deployment) load {
			d.work = workload{connections: sh.Connections, depth: sh.Depth, lease: 250}
			return rawCalls{d}
		}
		both := []*contestant{{id: "before", open: openDeployment(&old, 3, frames)}, {open: openDeployment(o, 3, frames)}}
		if err := compete(o, both); err != nil {
			return nil, err
		}
		all = append(all, finding{What: fmt.Sprint("three nodes, anonymous protocol 1 at ", sh), Value: figuresOf(both, "before")[1].Ratio})
	}
	return all, nil
}

// measureLibraries has 64 concurrent calls contend for 32 keys.
func measureLibraries(o *options) (all []finding, err error) {
	_, noCrate := os.Stat(o.crate)
	if noCrate != nil {
		o.say("the Rust crate is left out: %v", noCrate)
	}
	for _, nodes := range []int{1, 3} {
		libraries := []*contestant{{title: "Go client", open: openDeployment(o, nodes, func(d *deployment) load { return goCalls{d, 32} })}}
		if noCrate == nil {
			libraries = append(libraries, &contestant{title: "Rust crate", open: openDeployment(o, nodes, func(d *deployment) load { return crateCalls{d, o.crate} })})
		}
		if err := compete(o, libraries); err != nil {
			return nil, err
		}
		for _, c := range libraries {
			rate := c.each(func(_ int, m slice) float64 { return float64(m.pairs) / m.wall.Seconds() / 1000 })
			all = append(all, finding{What: c.title + ", " + deploymentNames[nodes], Value: rate})
		}
	}
	return all, nil
}

// deployment is a single node or a cluster on disk, with a Go client.
type deployment struct {
	clusterLoad
	locks   *client.Client
	v3Addrs []string
	dir     string
}

// deploy returns a deployment that serves. It is to be closed, after an error too.
func deploy(o *options, nodes int) (d *deployment, err error) {
	d = &deployment{}
	if nodes == 1 {
		d.v3Addrs = []string{servertest.FreeAddr()}
		p, err := ticketing(usualLoops(), "V3_ADDR="+d.v3Addrs[0]).start(o)
		if err != nil {
			return d, err
		}
		d.nodes = []*process{p}
		d.locks, err = client.New(client.Config{Addrs: []string{p.Client}})
		return d, err
	}
	if d.dir, err = os.MkdirTemp(filepath.Dir(os.Args[0]), "compare-cluster-"); err != nil {
		return d, err
	}
	if d.nodes, err = startNodes(o, d.dir); err != nil {
		return d, err
	}
	var addrs []string
	for _, p := range d.nodes {
		host, _, _ := net.SplitHostPort(p.Client)
		addrs, d.v3Addrs = append(addrs, p.Client), append(d.v3Addrs, host+v3Port)
	}
	d.locks, err = client.New(client.Config{Addrs: addrs})
	return d, errors.Join(err, d.find())
}

func openDeployment(o *options, nodes int, calls func(*deployment) load) func() (*process, load, func(), error) {
	return func() (*process, load, func(), error) {
		d, err := deploy(o, nodes)
		if err != nil {
			d.close()
		}
		return nil, calls(d), nil, err
	}
}

func (*deployment) latencies() *histogram { return new(histogram) }

func (d *deployment) close() {
	d.drop()
	if d.locks != nil {
		d.locks.Close()
	}
	for _, p := range d.nodes {
		p.Kill()
	}
	os.RemoveAll(d.dir)
}

// together runs callers until each has returned false or an error.
func together(callers int, call func(caller int) (again bool, err error)) error {
	var all sync.WaitGroup
	errs := make([]error, callers)
	for i := range callers {
		all.Go(func() {
			for again := true; again && errs[i] == nil; {
				again, errs[i] = call(i)
			}
		})
	}
	all.Wait()
	return errors.Join(errs...)
}

// job holds a key for a time.
func job(locks *client.Client, key string, d time.Duration, options ...client.Option) error {
	t, err := locks.Acquire(context.Background(), key, 0, options...)
	if err != nil {
		return err
	}
	time.Sleep(d)
	return t.Release(context.Background())
}

// goCalls are 64 concurrent calls of the Go client on some keys.
type goCalls struct {
	*deployment
	keys int
}

func (g goCalls) run(settle, d time.Duration) (m slice, err error) {
	cpu := func() time.Duration { return g.nodes[g.leader].CPU() + g.cpuBehind() }
	for _, d := range []time.Duration{settle, d} {
		var pairs atomic.Int64
		began, before := time.Now(), cpu()
		err = errors.Join(err, together(64, func(i int) (bool, error) {
			err := job(g.locks, "key-"+letters[i%g.keys:][:1], 0)
			if errors.Is(err, client.ErrIndeterminate) && time.Since(began) < servertest.Patience {
				return true, nil // a leader change on a busy machine
			}
			pairs.Add(1)
			return time.Since(began) < d, err
		}))
		m = slice{wall: time.Since(began), cpu: cpu() - before, pairs: pairs.Load()}
	}
	return m, err
}

// rawCalls are those of the generator, which sends no hello.
type rawCalls struct{ *deployment }

func (r rawCalls) run(settle, d time.Duration) (slice, error) {
	m, followerMicros, err := r.clusterLoad.run(settle, d)
	m.cpu += time.Duration(followerMicros * 1e3 * float64(m.pairs) * float64(len(r.nodes)-1))
	return m, err
}

// crateCalls runs the program of clients/rust for each turn.
type crateCalls struct {
	*deployment
	program string
}

func (c crateCalls) run(settle, d time.Duration) (slice, error) {
	cmd := exec.Command(c.program, "pairs", fmt.Sprint(settle.Seconds()), fmt.Sprint(d.Seconds()))
	cmd.Env, cmd.Stderr = []string{"ADDRS=" + strings.Join(c.v3Addrs, ",")}, os.Stderr
	if len(c.nodes) > 1 {
		cmd.Env = append(cmd.Env, fmt.Sprintf("FINGERPRINT=%x", auth.V3Member("compare", 0).Fingerprint))
	}
	m := slice{wall: d}
	out, err := cmd.Output()
	if err == nil {
		_, err = fmt.Sscan(string(out), &m.pairs)
	}
	return m, err
}
