package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"ticketing.example/client"
)

// profileSeconds is the duration of the timed profiles, which are captured concurrently.
const profileSeconds = "5"

// profiles lists each profile's file name and its path under /debug/pprof/ on the admin endpoint.
var profiles = []struct{ name, path string }{
	{"cpu", "profile?seconds=" + profileSeconds},
	{"block", "block?seconds=" + profileSeconds},
	{"mutex", "mutex?seconds=" + profileSeconds},
	{"heap", "heap"},
}

// profile captures a server's profiles into dir, and prints the top of each. The load is 16 connections with 16
// requests in flight on each.
func profile(r *rig, loops int, dir string) error {
	s, sh := ticketing(loops), shape{16, 16}
	p, err := s.start(r)
	if err != nil {
		return err
	}
	drive, err := r.generate(p, s, sh.work())
	if err != nil {
		return err
	}
	r.logf("%s, %v, %s s", s.title, sh, profileSeconds)
	return profileUnderLoad(r, p, drive, dir)
}

// clusterLoad is one way to load a running cluster.
type clusterLoad struct {
	id, title string // id is for the -shape flag
	connect   func(*rig, *cluster) (load, error)
}

func (o *options) clusterLoads() []clusterLoad {
	var all []clusterLoad
	for _, use := range uses {
		connect := func(r *rig, c *cluster) (load, error) {
			locks, err := r.connect(client.Config{}, c.nodes...)
			if err != nil {
				return nil, err
			}
			return callers(nil, use.count, use.keys, func() (pairFunc, error) { return hold(locks), nil })
		}
		all = append(all, clusterLoad{fmt.Sprintf("%don%d", use.count, use.keys), use.title, connect})
	}
	for _, sh := range []shape{{1, 64}, {64, 1}, pipelined} {
		connect := func(r *rig, c *cluster) (load, error) { return c.generate(r, sh.work()), nil }
		all = append(all, clusterLoad{sh.id(), sh.String(), connect})
	}
	return slices.DeleteFunc(all, func(l clusterLoad) bool { return !o.includes(l.id) })
}

// profileLeader is profile for the leader of three nodes, under the load that the -shape flag selects.
func profileLeader(r *rig, dir string) error {
	loads := r.clusterLoads()
	if len(loads) != 1 {
		return fmt.Errorf("-shape %q: must be one of 1on1, 64on64, 64on1, 1x64, 64x1, 16x64", r.shape)
	}
	c, err := r.startCluster(r.binary, "MAX_HOLD=24h")
	if err != nil {
		return err
	}
	drive, err := loads[0].connect(r, c)
	if err != nil {
		return err
	}
	r.logf("the leader, on %s, %s, %s s", r.storage.title, loads[0].title, profileSeconds)
	return profileUnderLoad(r, c.leader, drive, dir)
}

func profileUnderLoad(r *rig, p *process, drive load, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	captured := make(chan error, len(profiles))
	for _, kind := range profiles {
		go func() { captured <- capture(p, kind.path, filepath.Join(dir, kind.name+".pprof")) }()
	}
	for missing := len(profiles); missing > 0; {
		if _, err := drive(0, 50*time.Millisecond); err != nil { // a burst of load, without warm-up
			return err
		}
		select {
		case err := <-captured:
			if err != nil {
				return err
			}
			missing--
		default:
		}
	}
	for _, kind := range profiles {
		file := filepath.Join(dir, kind.name+".pprof")
		r.logf("\n== %s: %s", kind.name, file)
		top, err := exec.Command("go", "tool", "pprof", "-top", "-nodecount=15", r.binary, file).CombinedOutput()
		if err != nil {
			return fmt.Errorf("go tool pprof: %w\n%s", err, top)
		}
		r.logf("%s", top)
	}
	r.logf("go tool pprof -http=: %s %s", r.binary, filepath.Join(dir, "cpu.pprof"))
	return nil
}

func capture(p *process, path, file string) error {
	answer, err := http.Get("http://" + p.Admin + "/debug/pprof/" + path)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", path, answer.Status)
	}
	out, err := os.Create(file)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, answer.Body)
	if closed := out.Close(); err == nil {
		err = closed
	}
	return err
}
