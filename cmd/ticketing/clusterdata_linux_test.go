package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/config/setting"
	"ticketing.example/internal/statedir"
	"ticketing.example/internal/test/servertest"
)

// A recovery pauses for the longest time that it knows of, so its output shows what the import has written.
func TestImportAndRecoveryShortenNoLease(t *testing.T) {
	for name, c := range map[string]struct{ lease, pause, maxHold time.Duration }{
		"a lease":                 {lease: time.Hour},
		"the pause after a crash": {lease: time.Second, pause: time.Hour},
		"--max-hold":              {lease: time.Second, maxHold: time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			path := servertest.StateDir(t)
			dir, err := statedir.Open(path)
			if err != nil {
				t.Fatal(err)
			}
			locks := []statedir.Lock{{Key: []byte("k"), Token: 7, Lease: uint32(c.lease / time.Second)}}
			err = dir.Write(statedir.Plan{Tokens: 7, Pause: c.pause}, slices.Values(locks))
			dir.Close()
			if err != nil {
				t.Fatal(err)
			}
			data := clusterDataFlags{ClusterDataDir: setting.Text{Value: servertest.DataDir(t)}}
			importing := clusterImportCmd{StateDir: setting.Text{Value: path}, clusterDataFlags: data,
				ClusterName: "test", ClusterNodeID: "n1", ClusterPeers: setting.Text{Value: "n1=" + servertest.FreeAddr()}}
			var out strings.Builder
			if err := importing.Run(&process{stdout: &out}); err != nil {
				t.Fatal(err)
			}
			out.Reset()
			recovering := clusterRecoverCmd{clusterDataFlags: data, MaxHold: setting.Span(c.maxHold)}
			if err := recovering.Run(t.Context(), &process{stdout: &out}); err != nil {
				t.Fatal(err)
			}
			for _, want := range []string{"Locks carried over: 1.", "No key is granted for 1h0m0s"} {
				if !strings.Contains(out.String(), want) {
					t.Errorf("the output lacks %q:\n%s", want, &out)
				}
			}
		})
	}
}
