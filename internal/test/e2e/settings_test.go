package e2e

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// refuses runs a server that must end by itself with an exit code, and without
// having printed an address. It returns what the server wrote to stderr.
func refuses(t testing.TB, code int, settings ...string) (stderr string) {
	t.Helper()
	return servertest.Fails(t, code, servertest.Command(servertest.Program(t), settings...))
}

// TestSettingsOutOfRange: a value out of range ends the start with exit 2 and
// one line that names the setting, the value and what is allowed.
func TestSettingsOutOfRange(t *testing.T) {
	t.Parallel()
	missing := filepath.Join(t.TempDir(), "missing")
	for _, c := range []struct{ name, value, allowed string }{
		{"LOOPS", "0", "256"}, {"LOOPS", "257", "256"}, {"LOOPS", "-1", "256"}, {"LOOPS", "two", "256"}, {"LOOPS", "1.5", "256"},
		{"MAX_CONNECTIONS", "0", "8192"}, {"MAX_CONNECTIONS", "8193", "8192"},
		{"MAX_WAITERS", "0", "16384"}, {"MAX_WAITERS", "16385", "16384"},
		{"MAX_TOTAL_WAITERS", "0", "65536"}, {"MAX_TOTAL_WAITERS", "65537", "65536"},
		{"MAX_KEYS", "0", "16777216"}, {"MAX_KEYS", "16777217", "16777216"}, {"MAX_KEYS", "99999999999999999999", "16777216"},
		{"DRAIN_TIMEOUT", "-1s", "5m"}, {"DRAIN_TIMEOUT", "5m1s", "5m"}, {"DRAIN_TIMEOUT", "soon", "5m"},
		{"LOG_LEVEL", "loud", "debug"}, {"LOG_FORMAT", "xml", "json"},
		{"LISTEN_ADDR", "nonsense", ""}, {"LISTEN_ADDR", "127.0.0.1", ""}, {"LISTEN_ADDR", "127.0.0.1:99999", ""},
		{"ADMIN_ADDR", "nonsense", ""},
		{"ALLOW_INSECURE", "perhaps", "true"},
		{"AUTH_SECRET_FILE", missing, ""},
	} {
		t.Run(c.name+"="+filepath.Base(c.value), func(t *testing.T) {
			stderr := refuses(t, 2, c.name+"="+c.value)
			line := strings.TrimSuffix(stderr, "\n")
			for _, part := range []string{c.name, c.value, c.allowed} {
				if !strings.Contains(line, part) {
					t.Errorf("%q does not name %q", line, part)
				}
			}
			if line == "" || strings.Contains(line, "\n") {
				t.Errorf("want one line, got %q", stderr)
			}
		})
	}
}

// TestSettingsInRange: both ends of each range are accepted.
func TestSettingsInRange(t *testing.T) {
	t.Parallel()
	for _, env := range [][]string{
		{"LOOPS=1", "MAX_CONNECTIONS=1", "MAX_WAITERS=1", "MAX_TOTAL_WAITERS=1", "MAX_KEYS=1", "DRAIN_TIMEOUT=0s"},
		{"LOOPS=256", "MAX_CONNECTIONS=8192", "MAX_WAITERS=16384", "MAX_TOTAL_WAITERS=65536", "MAX_KEYS=16777216", "DRAIN_TIMEOUT=5m"},
		{"LOG_LEVEL=debug", "LOG_FORMAT=json"},
		{"LOG_LEVEL=error", "LOG_FORMAT=text"},
		{"LISTEN_ADDR=127.0.0.1:0", "ADMIN_ADDR="},
	} {
		s := start(t, env...)
		s.dial(t).quiet()
		if s.Admin != "" {
			if status, _ := s.Get("/readyz"); status != 200 {
				t.Errorf("%v: /readyz is %d", env, status)
			}
		}
		s.Kill()
	}
}

// TestFlagWins: each setting is a flag too, and the flag wins.
func TestFlagWins(t *testing.T) {
	command := func(flags ...string) *exec.Cmd {
		cmd := servertest.Command(servertest.Program(t), "MAX_CONNECTIONS=5", "LOOPS=0")
		cmd.Args = append(cmd.Args, flags...)
		return cmd
	}
	s := startCommand(t, command("--max-connections", "1", "--loops=2"))
	s.dial(t).quiet()
	if err := s.dial(t).turnedAway(); err != nil {
		t.Error(err)
	}
	for _, flag := range []string{"--max-conections=5", "--nonsense", "extra"} {
		stderr := servertest.Fails(t, 2, command(flag))
		if name, _, _ := strings.Cut(flag, "="); !strings.Contains(stderr, name) {
			t.Errorf("with the argument %s, stderr is %q, want it to name %s", flag, stderr, name)
		}
	}
	if stderr := servertest.Fails(t, 2, command("--loops=2", "--max-waiters=0")); strings.Count(stderr, "\n") != 1 {
		t.Errorf("--max-waiters=0: %s", stderr)
	}
}

// TestSecretsAreNotPrinted: an error about secrets does not say them.
func TestSecretsAreNotPrinted(t *testing.T) {
	path := secretFile(t, "hush-hush\r", "hush-hush-2")
	stderr := refuses(t, 2, "AUTH_SECRET_FILE="+path, "MAX_WAITERS=0")
	if strings.Contains(stderr, "hush") {
		t.Errorf("printed: %s", stderr)
	}
}

// TestFileLimit: a limit of open files below what MAX_CONNECTIONS needs is
// exit 1, and the line says what to do about it.
func TestFileLimit(t *testing.T) {
	limited := func(limit string, settings ...string) *exec.Cmd {
		cmd := exec.Command("sh", "-c", "ulimit "+limit+` 200 && exec "$0" serve`, servertest.Program(t))
		cmd.Env = servertest.Command("", settings...).Env
		return cmd
	}
	stderr := servertest.Fails(t, 1, limited("-n", "MAX_CONNECTIONS=1000"))
	if !strings.Contains(stderr, "MAX_CONNECTIONS") || !strings.Contains(stderr, "1000") || strings.Count(stderr, "\n") != 1 {
		t.Errorf("the server says %s", stderr)
	}
	startCommand(t, limited("-n", "MAX_CONNECTIONS=20", "LOOPS=1")).dial(t).quiet()
	// The soft limit alone is no matter: it is raised to the hard one.
	startCommand(t, limited("-Sn", "MAX_CONNECTIONS=1000")).dial(t).quiet()
}

// TestAddressInUse: a second server on a port ends at once with exit 1.
func TestAddressInUse(t *testing.T) {
	s := start(t)
	for name, addr := range map[string]string{"LISTEN_ADDR": s.Client, "ADMIN_ADDR": s.Admin} {
		for range 3 {
			stderr := refuses(t, 1, name+"="+addr)
			for _, want := range []string{name, addr} {
				if !strings.Contains(stderr, want) {
					t.Errorf("%s in use: stderr is %q, want it to name %s", name, stderr, want)
				}
			}
			if lines := strings.Count(stderr, "\n"); lines != 1 {
				t.Errorf("%s in use: stderr has %d lines, want 1:\n%s", name, lines, stderr)
			}
		}
	}
	s.dial(t).quiet()
}
