package clustertest

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"net"
	"os/exec"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// BenchmarkIdle measures the CPU of three idle nodes with peer TLS, beside three etcd nodes without TLS.
// The target is at most twice etcd's. Use -benchtime 30x: an iteration is a second.
func BenchmarkIdle(b *testing.B) {
	etcd := startEtcd(b)
	ca := servertest.NewCA(b)
	c := servertest.NewCluster(b, 3, "CLUSTER_TLS_CA_FILE="+ca.File)
	var ours []*servertest.Process
	for _, n := range c.Nodes {
		cert := ca.Sign(&x509.Certificate{Subject: pkix.Name{CommonName: n.Name}, IPAddresses: []net.IP{net.ParseIP(n.Host)}, NotAfter: time.Now().Add(time.Hour)})
		ours = append(ours, n.Start("CLUSTER_TLS_CERT_FILE="+cert.CertFile, "CLUSTER_TLS_KEY_FILE="+cert.KeyFile).Process)
	}
	c.AwaitLeader()
	if !servertest.SmokeRun() {
		time.Sleep(5 * time.Second) // both finish starting
	}
	oursBefore, etcdBefore := cpuSeconds(ours), cpuSeconds(etcd)
	for b.Loop() {
		time.Sleep(time.Second)
	}
	used, reference := cpuSeconds(ours)-oursBefore, cpuSeconds(etcd)-etcdBefore
	b.ReportMetric(100*used/b.Elapsed().Seconds(), "%core")
	b.ReportMetric(100*reference/b.Elapsed().Seconds(), "etcd-%core")
	b.ReportMetric(used/reference, "x-etcd")
	if used > 2*reference && !servertest.SmokeRun() {
		b.Errorf("%.2f s of CPU is more than twice etcd's %.2f s", used, reference)
	}
}

func cpuSeconds(processes []*servertest.Process) (sum float64) {
	for _, p := range processes {
		sum += p.CPU().Seconds()
	}
	return sum
}

func startEtcd(b *testing.B) (nodes []*servertest.Process) {
	program := need.Tool(b, "etcd")
	var peers []string
	for i := range 3 {
		peers = append(peers, fmt.Sprintf("e%d=http://%s", i, servertest.FreeAddr()))
	}
	for _, peer := range peers {
		name, url, _ := strings.Cut(peer, "=")
		client := servertest.FreeAddr()
		p, err := servertest.LaunchAt(client, exec.Command(program, "--name="+name, "--data-dir="+b.TempDir(),
			"--listen-peer-urls="+url, "--initial-advertise-peer-urls="+url, "--initial-cluster="+strings.Join(peers, ","),
			"--listen-client-urls=http://"+client, "--advertise-client-urls=http://"+client))
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(p.Kill)
		nodes = append(nodes, p)
	}
	return nodes
}
