package clustertest

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

const (
	crateDir    = "../../../clients/rust/"
	crateSecret = "sixteen-bytes-ok"
	accounts    = 24 // must match main.rs
)

// TestCrate runs the program in clients/rust, which uses the published Rust client.
func TestCrate(t *testing.T) {
	t.Parallel()
	version, _ := exec.Command(need.Tool(t, "cargo"), "--version").Output()
	var minor int
	if _, err := fmt.Sscanf(string(version), "cargo 1.%d", &minor); err != nil || minor < 100 {
		need.Missing(t, "Rust 1.100 or newer is not installed")
	}
	readFile(t, crateDir+"src/main.rs") // a change invalidates the cached result
	// Like the Makefile's compilers. With the default of nice, it would get almost no CPU beside other tests.
	build := exec.Command("nice", "-n", "4", "cargo", "build", "--locked", "--bins", "--examples", "--target-dir=target")
	build.Dir = crateDir
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	t.Run("one node", testCrateOnOneNode)
	t.Run("TLS and secret", testCrateWithCredentials)
	t.Run("timeout and shutdown", testCrateTimeoutAndShutdown)
	t.Run("leader killed", testCrateInFailover)
}

// testCrateOnOneNode runs the manual's quick start and the bank transfers against a single node.
func testCrateOnOneNode(t *testing.T) {
	addr := servertest.FreeAddr()
	s := servertest.Start(t, "LOOPS=3", servertest.MoveLoops, "V3_ADDR="+addr)
	if !strings.Contains(readFile(t, "../../../docs/reference/protocol-3.md"), readFile(t, crateDir+"examples/quickstart.rs")) {
		t.Error("the quick start in protocol-3.md differs from examples/quickstart.rs")
	}
	if out, _ := servertest.StartJob(t, exec.Command(crateDir+"target/debug/examples/quickstart", addr)).Exits(0); !strings.HasPrefix(out, "locked both") {
		t.Errorf("the quick start printed %q", out)
	}
	wantBankTransfersBalance(t, []string{"ADDRS=" + addr}, client.Config{Addrs: []string{s.Client}}, func() {})
}

// testCrateWithCredentials checks over TLS that a wrong secret is refused, and that the right one works.
func testCrateWithCredentials(t *testing.T) {
	addr, ca, secret := servertest.FreeAddr(), servertest.NewCA(t), filepath.Join(t.TempDir(), "secret")
	writeFile(t, secret, crateSecret)
	cert := ca.Issue("server")
	s := servertest.Start(t, "LOOPS=3", "V3_ADDR="+addr, "AUTH_SECRET_FILE="+secret, "TLS_CERT_FILE="+cert.CertFile, "TLS_KEY_FILE="+cert.KeyFile)
	env := []string{"ADDRS=" + addr, "CA=" + ca.File}
	startCrateProgram(t, append(env, "SECRET=not-"+crateSecret), "acquire", "30", "key").AwaitStderr("Error: Auth")
	wantBankTransfersBalance(t, append(env, "SECRET="+crateSecret),
		client.Config{Addrs: []string{s.Client}, Secret: []byte(crateSecret), TLS: &tls.Config{RootCAs: ca.Pool}}, func() {})
}

// testCrateTimeoutAndShutdown checks that a wait for a set times out and leaves no key held, and that a waiter outlasts
// a restart.
func testCrateTimeoutAndShutdown(t *testing.T) {
	addr := servertest.FreeAddr()
	s, env := servertest.Start(t, "LOOPS=3", "V3_ADDR="+addr), []string{"ADDRS=" + addr}
	mustAcquireByCLI(t, s.Client, "b")
	for _, wait := range []string{"0", "1"} {
		servertest.Conclusive(t, func() bool { // a stall of 50 ms makes it indeterminate
			_, said := startCrateProgram(t, env, "acquire", wait, "a", "b").Exits(1)
			t.Log(said)
			return strings.Contains(said, "Error: Timeout")
		})
	}
	startCrateProgram(t, env, "acquire", "0", "a").Exits(0)

	// The crate resends only what the server has declared not executed.
	waiter := startCrateProgram(t, env, "acquire", "60", "a", "b")
	s.AwaitMetric("ticketing_waiters", 1)
	s.Signal(syscall.SIGTERM)
	s.Exits(0)
	s.Restart()
	waiter.Exits(0)
}

// testCrateInFailover kills the leader during the bank transfers.
func testCrateInFailover(t *testing.T) {
	c := servertest.NewCluster(t, 3)
	var addrs []string
	for i, n := range c.Nodes {
		addrs = append(addrs, n.Host+":5226")
		n.Start("V3_ADDR=" + addrs[i])
	}
	leader := c.AwaitLeader()
	fingerprint := regexp.MustCompile(`[0-9a-f]{64}`).FindString(servertest.Run(t, 0, "status", "--admin-addr="+leader.AdminAddr()))
	c.Until("the status shows the slots", func() bool { return strings.Contains(c.Run("status"), "slots: n1=0 n2=1 n3=2") })
	wantBankTransfersBalance(t, []string{"ADDRS=" + strings.Join(addrs, ","), "FINGERPRINT=" + fingerprint},
		client.Config{Addrs: c.ClientAddrs()}, func() { c.AwaitLeader().Kill() })
}

// startCrateProgram starts the program of clients/rust/src/main.rs.
func startCrateProgram(t *testing.T, env []string, args ...string) *servertest.Job {
	cmd := exec.Command(crateDir+"target/debug/ticketing-check", args...)
	cmd.Env = env
	return servertest.StartJob(t, cmd)
}

// wantBankTransfersBalance has the crate move money between files while the Go client makes deposits under single keys.
// Both must make progress before and after disturb, and the accounts must add up to the deposits.
func wantBankTransfersBalance(t *testing.T, env []string, cfg client.Config, disturb func()) {
	bank := servertest.StateDir(t)
	account := func(i int) string { return filepath.Join(bank, fmt.Sprint("account-", i)) }
	read := func(path string) (balance int64, token uint64) {
		if _, err := fmt.Sscan(readFile(t, path), &balance, &token); err != nil {
			t.Errorf("%s: %v", path, err)
		}
		return balance, token
	}
	for i := range accounts {
		writeFile(t, account(i), "0 0")
	}
	locks, err := client.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer locks.Close()
	var deposits atomic.Int64
	deposit := func(_ context.Context, ticket *client.Ticket) error {
		path := filepath.Join(bank, ticket.Key())
		balance, last := read(path)
		if last >= ticket.Token() {
			t.Errorf("%s: token %d after %d", ticket.Key(), ticket.Token(), last)
		}
		time.Sleep(time.Millisecond)
		writeFile(t, path, fmt.Sprint(balance+1, ticket.Token()))
		deposits.Add(1)
		return nil
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for !errors.Is(locks.Hold(t.Context(), filepath.Base(account(rand.IntN(accounts))), deposit), client.ErrClosed) {
		}
	}()
	job := startCrateProgram(t, env, "transfers", bank)
	awaitProgress := func() {
		transfers := func() int { return strings.Count(job.Out.String(), "Ok(Released)") }
		wantTransfers, wantDeposits := transfers()+200, deposits.Load()+20
		if !servertest.Until(func() bool {
			return job.Err.String() != "" || transfers() >= wantTransfers && deposits.Load() >= wantDeposits
		}) {
			t.Errorf("stalled after %d transfers and %d deposits", transfers(), deposits.Load())
		}
	}
	awaitProgress()
	disturb()
	awaitProgress()
	writeFile(t, filepath.Join(bank, "closed"), "")
	job.Exits(0)
	locks.Close()
	<-done
	total := int64(0)
	for i := range accounts {
		balance, _ := read(account(i))
		total += balance
	}
	if total != deposits.Load() {
		t.Errorf("the accounts hold %d after %d deposits", total, deposits.Load())
	}
}
