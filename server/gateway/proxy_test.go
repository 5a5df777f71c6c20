package gateway

import (
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

const nginxMain = `daemon off; master_process off; pid pid; error_log stderr; events {}
http {
	access_log off;
	client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
	include %q;
}`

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
	args := []string{"-db", "-n", "100", "-f", config}
	if dir := filepath.Dir(config); proxy == "nginx" {
		args = []string{"-p", dir, "-c", writeFile(t, dir+"/main.conf", fmt.Sprintf(nginxMain, config))}
	}
	process, err := servertest.LaunchAt(front, exec.Command(program, args...))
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
