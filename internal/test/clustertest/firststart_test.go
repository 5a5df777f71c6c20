package clustertest

import (
	"net/http"
	"syscall"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// The directory of a single node that was only tried out blocks a new cluster
// unless planned stops have recorded that no key was ever granted.
func TestBootstrapAfterASingleNode(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		runs       []string
		bootstraps bool
	}{
		"started once":    {[]string{"idle"}, true},
		"started twice":   {[]string{"idle", "idle"}, true},
		"used later":      {[]string{"idle", "grant"}, false},
		"used earlier":    {[]string{"grant", "idle"}, false},
		"crashed":         {[]string{"idle", "crash"}, false},
		"crashed earlier": {[]string{"crash", "idle"}, false},
	} {
		t.Run(name, func(t *testing.T) {
			cluster := servertest.NewCluster(t, 1)
			n := cluster.Nodes[0]
			for _, run := range c.runs {
				s := servertest.Start(t, "STATE_DIR="+n.Data)
				if run == "grant" {
					mustAcquireByCLI(t, s.Client, "payroll")
				}
				if run == "crash" {
					s.Kill()
					continue
				}
				s.Signal(syscall.SIGTERM)
				s.Exits(0)
			}
			if setting := "STATE_DIR=" + n.Data; c.bootstraps {
				awaitReadiness(cluster, n.Start(setting), http.StatusOK, "ready")
				mustAcquireByCLI(t, n.ClientAddr(), "payroll")
			} else {
				wantContains(t, wantServeCheckFails(t, n, setting), "cluster import")
				wantContains(t, servertest.Fails(t, 1, n.Command(setting)), "cluster import")
			}
		})
	}
}
