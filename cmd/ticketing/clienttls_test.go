package main

import (
	"crypto/tls"
	"strconv"
	"strings"
	"testing"

	"ticketing.example/client/scripted"
	"ticketing.example/internal/test/servertest"
)

func TestClientTLS(t *testing.T) {
	t.Parallel()
	a, stranger := servertest.NewCA(t), servertest.NewCA(t)
	cfg := &tls.Config{Certificates: []tls.Certificate{a.Issue("server").Certificate}}
	open := newPeer(t, cfg, scripted.Honest())
	cfg = cfg.Clone()
	cfg.ClientAuth, cfg.ClientCAs = tls.RequireAndVerifyClientCert, a.Pool
	closed := newPeer(t, cfg, scripted.Honest())
	old := cfg.Clone()
	old.ClientAuth, old.MaxVersion = tls.NoClientCert, tls.VersionTLS11
	old.MinVersion = tls.VersionTLS10
	outdated := newPeer(t, old, scripted.Honest())
	plain := newPeer(t, nil, scripted.Honest())

	own, strange := a.Issue("client"), stranger.Issue("stranger")
	cases := []struct {
		name  string
		addr  string
		flags []string
		code  int
		says  string
	}{
		{"in order", open.addr, []string{"--tls-ca=" + a.File}, exitOK, ""},
		{"unknown authority", open.addr, []string{"--tls-ca=" + stranger.File}, exitNoSession, "the server's certificate is not accepted"},
		{"with a certificate", closed.addr, []string{"--tls-ca=" + a.File, "--tls-cert=" + own.CertFile, "--tls-key=" + own.KeyFile}, exitOK, ""},
		{"without a certificate", closed.addr, []string{"--tls-ca=" + a.File}, exitNoSession, "does not accept the client's certificate"},
		{"another's certificate", closed.addr, []string{"--tls-ca=" + a.File, "--tls-cert=" + strange.CertFile, "--tls-key=" + strange.KeyFile}, exitNoSession, "does not accept the client's certificate"},
		{"TLS 1.1", outdated.addr, []string{"--tls-ca=" + a.File}, exitNoSession, "TLS"},
		{"plaintext", plain.addr, []string{"--tls-ca=" + a.File}, exitNoSession, "the server does not speak TLS"},
		{"another's key", open.addr, []string{"--tls-ca=" + a.File, "--tls-cert=" + own.CertFile, "--tls-key=" + strange.KeyFile}, exitSetting, "must be a certificate with the key that TICKETING_TLS_KEY (--tls-key) names"},
		{"no key", open.addr, []string{"--tls-ca=" + a.File, "--tls-cert=" + own.CertFile, "--tls-key=" + own.CertFile}, exitSetting, "must be a certificate with the key"},
	}
	var all []*servertest.Job
	for i, c := range cases {
		key := "k" + strconv.Itoa(i)
		cmd := servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + c.addr}, append([]string{"acquire", key}, c.flags...)...)
		all = append(all, servertest.StartJob(t, cmd))
	}
	for i, c := range cases {
		_, stderr := all[i].Exits(c.code)
		if c.says == "" && stderr != "" || c.says != "" && strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, c.says) {
			t.Errorf("%s: stderr %q, want one line with %q", c.name, stderr, c.says)
		}
	}
}

// The variables do what the flags do.
func TestClientTLSVariables(t *testing.T) {
	t.Parallel()
	a := servertest.NewCA(t)
	own := a.Issue("both")
	p := newPeer(t, &tls.Config{Certificates: []tls.Certificate{own.Certificate}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: a.Pool}, scripted.Honest())
	servertest.StartJob(t, servertest.ClientCommand(nil, []string{
		"TICKETING_ADDR=" + p.addr, "TICKETING_TLS_CA=" + a.File, "TICKETING_TLS_CERT=" + own.CertFile, "TICKETING_TLS_KEY=" + own.KeyFile,
	}, "release", "k", "1")).Exits(exitNotHeld)
}

// startTLS starts a server that a's certificate belongs to.
func startTLS(t *testing.T, a *servertest.CA, args ...string) *servertest.Server {
	t.Helper()
	own := a.Issue("server")
	return start(t, nil, append([]string{"--tls-cert-file=" + own.CertFile, "--tls-key-file=" + own.KeyFile}, args...)...)
}

// The client commands and the server speak TLS with each other, and say what is
// wrong when they do not.
func TestCommandsOverTLS(t *testing.T) {
	t.Parallel()
	a, stranger := servertest.NewCA(t), servertest.NewCA(t)
	own, strange := a.Issue("client"), stranger.Issue("stranger")
	open, closed, plain := startTLS(t, a), startTLS(t, a, "--tls-client-ca-file="+a.File), start(t, nil)
	ca := "--tls-ca=" + a.File
	shown := []string{ca, "--tls-cert=" + own.CertFile, "--tls-key=" + own.KeyFile}
	for i, c := range []struct {
		name   string
		server *servertest.Server
		args   []string
		code   int
		says   string
	}{
		{"acquire", open, []string{"acquire", ca}, exitOK, ""},
		{"lock", open, []string{"lock", ca, "--", "true"}, exitOK, ""},
		{"lock with a certificate", closed, append([]string{"lock"}, append(shown, "--", "true")...), exitOK, ""},
		{"release", closed, append([]string{"release"}, append(shown, "1")...), exitNotHeld, "did not hold"},
		{"unknown authority", open, []string{"acquire", "--tls-ca=" + stranger.File}, exitNoSession, "the server's certificate is not accepted"},
		{"no certificate", closed, []string{"acquire", ca}, exitNoSession, "does not accept the client's certificate"},
		{"another's certificate", closed, []string{"acquire", ca, "--tls-cert=" + strange.CertFile, "--tls-key=" + strange.KeyFile}, exitNoSession, "does not accept the client's certificate"},
		{"plaintext to TLS", open, []string{"acquire"}, exitNoSession, "the server requires TLS"},
		{"TLS to plaintext", plain, []string{"acquire", ca}, exitNoSession, "does not speak TLS"},
	} {
		args := append([]string{c.args[0], "k" + strconv.Itoa(i)}, c.args[1:]...)
		cmd := servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + c.server.Client}, args...)
		_, stderr := servertest.StartJob(t, cmd).Exits(c.code)
		if !strings.Contains(stderr, c.says) || c.code != exitOK && strings.Count(stderr, "\n") != 1 {
			t.Errorf("%s: stderr %q, want one line with %q", c.name, stderr, c.says)
		}
	}
	open.Logs(0, "this is a TLS port and the client does not speak TLS")
	closed.Logs(0, "TLS handshake failed")
	plain.Logs(0, "the client speaks TLS")

	bench := servertest.ClientCommand(nil, []string{"TICKETING_ADDR=" + closed.Client}, append([]string{"bench", "--ops=200", "--warmup=0s"}, shown...)...)
	if stdout, _ := servertest.StartJob(t, bench).Exits(exitOK); !strings.Contains(stdout, "200") {
		t.Errorf("bench over TLS: %q", stdout)
	}
	if _, metrics := open.Get("/metrics"); !strings.Contains(metrics, `ticketing_connections_closed_total{reason="plaintext"}`) ||
		!strings.Contains(metrics, `ticketing_tls_handshakes_total{result="full"}`) {
		t.Error("/metrics does not tell of TLS")
	}
}
