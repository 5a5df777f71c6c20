package clustertest

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// Helpers for the files that tests read and write, and for external tools.

// day is the unit of certificate lifetimes.
const day = 24 * time.Hour

// billingAccessFile is an ACCESS_FILE with one user, who has the secret in billing.secret and the prefix billing/.
const billingAccessFile = "[users.billing]\nsecret_file = \"billing.secret\"\nprefixes = [\"billing/\"]\n"

// peerTLSSettings returns the settings for the peer certificate, key and CA that Issuer.Publish has put into dir.
func peerTLSSettings(c *servertest.Cluster, dir string) []string {
	var hosts []string
	for _, n := range c.Nodes {
		hosts = append(hosts, n.Host)
	}
	return []string{
		"CLUSTER_TLS_PEER_NAMES=" + strings.Join(hosts, ","),
		"CLUSTER_TLS_CERT_FILE=" + dir + "/tls.crt", "CLUSTER_TLS_KEY_FILE=" + dir + "/tls.key", "CLUSTER_TLS_CA_FILE=" + dir + "/ca.crt",
	}
}

// readFile returns a file's text. An error marks the test as failed but does not stop it, so any goroutine may call it.
func readFile(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Error(err)
	}
	return string(text)
}

// writeFile writes a file, and treats an error as readFile does.
func writeFile(t *testing.T, path, text string) {
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Error(err)
	}
}

// mustReadFileIn returns the contents of a file in dir.
func mustReadFileIn(t *testing.T, dir, name string) []byte {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(dir, name))
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// mustWriteFileIn writes a file in dir, and returns its path.
func mustWriteFileIn(t *testing.T, dir, name, text string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// mustRunTool runs the program args[0], which need.Tool looks up, and requires it to succeed.
func mustRunTool(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.Command(need.Tool(t, args[0]), args[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %v: %s", args, err, out)
	}
}

// readTree returns the text of each file below dir, by its path.
func readTree(t *testing.T, dir string) map[string]string {
	t.Helper()
	tree := map[string]string{}
	mustSucceed(t, fs.WalkDir(os.DirFS(dir), ".", func(path string, entry fs.DirEntry, err error) error {
		if err == nil && !entry.IsDir() {
			tree[path] = readFile(t, filepath.Join(dir, path))
		}
		return err
	}))
	return tree
}

// wantTree requires dir to have the files of an earlier readTree.
func wantTree(t *testing.T, dir string, want map[string]string) {
	t.Helper()
	have := readTree(t, dir)
	for path, text := range want {
		if have[path] != text {
			t.Errorf("%s has changed or is gone", path)
		}
	}
}

// mustSucceed stops the test after an error.
func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
