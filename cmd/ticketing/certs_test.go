package main

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/cmd/ticketing/certs"
)

// runCerts runs ticketing certs in this process.
func runCerts(t *testing.T, dir string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	var out, errs bytes.Buffer
	p := &process{stdout: &out, stderr: &errs}
	code = p.main(t.Context(), append([]string{"certs", "--dir=" + dir}, args...))
	return out.String(), errs.String(), code
}

func madePair(t *testing.T, dir, name string) tls.Certificate {
	t.Helper()
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, name+".crt"), filepath.Join(dir, name+".key"))
	if err != nil {
		t.Fatal(err)
	}
	return pair
}

func madePool(t *testing.T, dir, name string) *x509.CertPool {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(dir, name+".crt"))
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(data) {
		t.Fatalf("no certificate in %s", data)
	}
	return pool
}

// shake does a mutual handshake over a real connection, and returns what either
// side says to it.
func shake(t *testing.T, server, client *tls.Config) (serverErr, clientErr error) {
	t.Helper()
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	result := make(chan error, 1)
	go func() {
		conn, err := ln.Accept()
		if err == nil {
			defer conn.Close()
			_, err = tls.Server(conn, server).Write([]byte("hello"))
		}
		result <- err
	}()
	conn, err := tls.Dial("tcp", ln.Addr().String(), client)
	if err == nil {
		defer conn.Close()
		_, err = io.ReadFull(conn, make([]byte, 5))
	}
	return <-result, err
}

func TestCertificatesAreOfUse(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new", "certs")
	stdout, stderr, code := runCerts(t, dir, "n1=127.0.0.1,n1.example", "n2=n2.example", "--server=n1=127.0.0.1", "--client=app", "--valid=48h")
	if code != 0 {
		t.Fatalf("exit code is %d, want 0; output:\n%s%s", code, stdout, stderr)
	}
	if stderr != "" {
		t.Fatalf("stderr is %q, want it empty", stderr)
	}
	if lines := strings.Count(stdout, "\n"); lines != 6 {
		t.Fatalf("stdout has %d lines, want 6:\n%s", lines, stdout)
	}
	if want := "n1.{crt,key}: node n1 at 127.0.0.1, n1.example, valid until "; !strings.Contains(stdout, want) {
		t.Fatalf("stdout lacks %q:\n%s", want, stdout)
	}
	nodes, clients := madePool(t, dir, "nodes-ca"), madePool(t, dir, "clients-ca")
	node := func(name, host string) (server, client *tls.Config) {
		pair := []tls.Certificate{madePair(t, dir, name)}
		return &tls.Config{Certificates: pair, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: nodes},
			&tls.Config{Certificates: pair, RootCAs: nodes, ServerName: host}
	}
	n1, toN1 := node("n1", "n1.example")
	n2, toN2 := node("n2", "n2.example")
	_, toN1ByAddress := node("n2", "127.0.0.1")
	_, toN1Elsewhere := node("n2", "127.0.0.2")
	app := []tls.Certificate{madePair(t, dir, "app-client")}
	port := &tls.Config{Certificates: []tls.Certificate{madePair(t, dir, "n1-server")}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: clients}
	for name, c := range map[string]struct {
		server, client *tls.Config
		ok             bool
	}{
		"node to node":                         {n1, toN1, true},
		"node to another":                      {n2, toN2, true},
		"by address":                           {n1, toN1ByAddress, true},
		"at another host":                      {n1, toN1Elsewhere, false},
		"a client to a node":                   {n1, &tls.Config{Certificates: app, RootCAs: nodes, ServerName: "n1.example"}, false},
		"without a certificate to a node":      {n1, &tls.Config{RootCAs: nodes, ServerName: "n1.example"}, false},
		"a client to a client port":            {port, &tls.Config{Certificates: app, RootCAs: clients}, true},
		"a node to a client port":              {port, &tls.Config{Certificates: n1.Certificates, RootCAs: clients}, false},
		"a server's certificate shown":         {port, &tls.Config{Certificates: port.Certificates, RootCAs: clients}, false},
		"a client that trusts the nodes' only": {port, &tls.Config{Certificates: app, RootCAs: nodes}, false},
	} {
		serverErr, clientErr := shake(t, c.server, c.client)
		if ok := serverErr == nil && clientErr == nil; ok != c.ok {
			t.Errorf("%s: the TLS handshake succeeds: %t, want %t (server's error: %v; client's error: %v)", name, ok, c.ok, serverErr, clientErr)
		}
	}
	leaf, err := x509.ParseCertificate(n1.Certificates[0].Certificate[0])
	if left := time.Until(leaf.NotAfter); err != nil || left > 48*time.Hour || left < 47*time.Hour {
		t.Errorf("valid for %v, %v", left, err)
	}
}

func TestKeysAreForTheirOwnerOnly(t *testing.T) {
	defer syscall.Umask(syscall.Umask(0o022))
	dir := filepath.Join(t.TempDir(), "certs")
	if _, stderr, code := runCerts(t, dir, "n1=h", "--client=c"); code != 0 {
		t.Fatal(stderr)
	}
	keys := 0
	for _, file := range glob(t, dir) {
		info, err := os.Stat(file)
		if err != nil {
			t.Fatal(err)
		}
		want := os.FileMode(0o644)
		if strings.HasSuffix(file, ".key") {
			want = 0o600
			keys++
		}
		if info.Mode() != want {
			t.Errorf("%s has mode %v", file, info.Mode())
		}
	}
	if info, err := os.Stat(dir); err != nil || info.Mode().Perm() != 0o700 || keys != 4 {
		t.Errorf("%v %v, %d keys", info.Mode(), err, keys)
	}
}

func glob(t *testing.T, dir string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// What is there stays, and of a command that fails nothing stays.
func TestCertificatesReplaceNothing(t *testing.T) {
	dir := t.TempDir()
	if _, stderr, code := runCerts(t, dir, "n1=h1"); code != 0 {
		t.Fatal(stderr)
	}
	before := contents(t, dir)
	for says, args := range map[string][]string{
		"n1.crt already exists":                {"n2=h2", "n1=h1"},
		"n2.crt would be made twice":           {"n2=h2", "n2=h3"},
		"nodes-ca.crt would be made twice":     {"nodes-ca=h2"},
		"must be NAME=HOST,HOST...":            {"n2"},
		"no certificate requested":             {},
		`--valid is "59m": must be 1h..87600h`: {"--valid=59m", "n2=h2"},
	} {
		_, stderr, code := runCerts(t, dir, args...)
		if code == 0 {
			t.Errorf("certs with the arguments %q: exit code is 0, want a failure that says %q", args, says)
		}
		if !strings.Contains(stderr, says) {
			t.Errorf("%v: stderr is %q, want it to contain %q", args, stderr, says)
		}
		if lines := strings.Count(stderr, "\n"); lines != 1 {
			t.Errorf("%v: stderr has %d lines, want 1:\n%s", args, lines, stderr)
		}
		if after := contents(t, dir); after != before {
			t.Errorf("%v: changed what is there:\n%s", args, after)
		}
	}
	if stdout, stderr, code := runCerts(t, dir, "n2=h2"); code != 0 || strings.Contains(stdout, "authority") {
		t.Errorf("the authority is not used again: %s%s", stdout, stderr)
	}
	if err := os.Remove(filepath.Join(dir, "nodes-ca.key")); err != nil {
		t.Fatal(err)
	}
	_, stderr, code := runCerts(t, dir, "n3=h3")
	if code != exitFailure {
		t.Errorf("without the CA's key, exit code is %d, want %d", code, exitFailure)
	}
	if want := "only one of"; !strings.Contains(stderr, want) {
		t.Errorf("without the CA's key, stderr is %q, want it to contain %q", stderr, want)
	}
}

// A certificate may expire with its CA, but not after it.
func TestCertificatesAndTheExpiryOfTheirCA(t *testing.T) {
	dir := t.TempDir()
	if _, stderr, code := runCerts(t, dir, "--valid=87600h", "--client=c"); code != 0 {
		t.Errorf("with a new authority: %d %s", code, stderr)
	}

	dir = t.TempDir()
	old, err := certs.NewCA("old", time.Now(), 24*time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	crt, key, err := certs.EncodePEM(&old.Certificate)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, filepath.Join(dir, "clients-ca.crt"), string(crt))
	writeFile(t, filepath.Join(dir, "clients-ca.key"), string(key))
	before := contents(t, dir)
	_, stderr, code := runCerts(t, dir, "--valid=25h", "--client=c", "n1=h1")
	if code == 0 {
		t.Error("for a certificate that outlasts its CA, exit code is 0, want a failure")
	}
	if want := "its CA only until"; !strings.Contains(stderr, want) {
		t.Errorf("for a certificate that outlasts its CA, stderr is %q, want it to contain %q", stderr, want)
	}
	if after := contents(t, dir); after != before {
		t.Errorf("something is left:\n%s", after)
	}
	if _, stderr, code := runCerts(t, dir, "--valid=23h", "--client=c"); code != 0 {
		t.Errorf("for a certificate that expires before its CA, exit code is %d, want 0; stderr: %s", code, stderr)
	}
}

func contents(t *testing.T, dir string) string {
	t.Helper()
	var all strings.Builder
	for _, file := range glob(t, dir) {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		all.WriteString(file + "\n" + string(data))
	}
	return all.String()
}

func TestNamesAndHostsOfCertificates(t *testing.T) {
	for given, ok := range map[string]bool{
		"n1=h": true, "N-1_x.y=h": true, "n1=10.0.0.1,::1,a.b.c": true, strings.Repeat("n", 64) + "=h": true,
		strings.Repeat("n", 65) + "=h": false, "=h": false, "n1=": false, "n1=h,": false, "../n1=h": false, "n/1=h": false,
		".n1=h": false, "-n1=h": false, "n 1=h": false, "n1=h:5290": false, "n1=-h": false, "n1=h..x": false, "n1=[::1]:5290": false,
		"n1=" + strings.Repeat("h", 63): true, "n1=" + strings.Repeat("h", 64): false, "nö=h": false,
	} {
		dir := t.TempDir()
		_, _, code := runCerts(t, dir, "--", given)
		wantCode := exitSetting
		if ok {
			wantCode = 0
		}
		if code != wantCode {
			t.Errorf("certs %q: exit code is %d, want %d", given, code, wantCode)
		}
		files := glob(t, dir)
		if ok && len(files) == 0 {
			t.Errorf("certs %q made no files, want certificates", given)
		}
		if !ok && len(files) != 0 {
			t.Errorf("certs %q made the files %q, want none", given, files)
		}
	}
}

// A directory that cannot be written to is said to be so.
func TestCertificatesWithUnusableDirectory(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	writeFile(t, file, "")
	_, stderr, code := runCerts(t, file, "n1=h")
	if code != exitFailure {
		t.Errorf("exit code is %d, want %d", code, exitFailure)
	}
	if !strings.Contains(stderr, file) {
		t.Errorf("stderr is %q, want it to name %s", stderr, file)
	}
}
