package gateway

import (
	"fmt"
	"net/http"
	"os/exec"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// startBehind starts three nodes behind the guide's example for a proxy. Edits are pairs of old and new text.
func startBehind(t *testing.T, proxy string, edits ...string) (*servertest.Cluster, *caller) {
	program, front := need.Tool(t, proxy), servertest.FreeAddr()
	cluster, edits := servertest.NewCluster(t, 3), append(edits, "10.0.0.9:5270", front)
	for i, n := range cluster.Nodes {
		n.Start("HTTP_ADDR=" + n.Host + ":5270")
		edits = append(edits, fmt.Sprint("10.0.0.", i+1), n.Host)
	}
	cluster.AwaitLeader()
	config := example(t, proxy, edits...)
	cmd := exec.Command(program, "-db", "-n", "100", "-f", config)
	if proxy == "nginx" {
		cmd = servertest.Nginx(t, fmt.Sprintf("include %q;", config))
	}
	process, err := servertest.LaunchAt(front, cmd)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { process.Kill() })
	return cluster, newCaller(t, front)
}

// Once each node has had a request time out, nginx's defaults would answer 502.
func TestNginxKeepsNodesAfterTimeouts(t *testing.T) {
	t.Parallel()
	cluster, c := startBehind(t, "nginx", "25h", "500ms")
	newCaller(t, cluster.Nodes[0].Host+":5270").insist(`{"key":"held","lease_seconds":250}`)
	for range len(cluster.Nodes) + 1 {
		resp, err := http.Post(c.url+"/v1/acquire", "application/json", strings.NewReader(`{"key":"held","wait_seconds":600}`))
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if resp.StatusCode != http.StatusGatewayTimeout {
			t.Fatal(resp.Status)
		}
	}
}
