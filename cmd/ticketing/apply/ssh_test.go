//go:build unix

package apply

import (
	"os"
	"path/filepath"
	"testing"
)

// ssh is a mock here, which prints what OpenSSH and the login's shell do.
func TestDialNamesTheCause(t *testing.T) {
	const noHome = "echo 'Could not chdir to home directory /nonexistent: No such file or directory' >&2; "
	for script, want := range map[string]string{
		noHome + "echo 'This account is currently not available.'; exit 1": "ssh: exit status 1; the login printed: This account is currently not available.",
		noHome + "exit 1": "ssh: exit status 1",
		noHome + "echo 'sudo: a password is required' >&2; exit 1":                                      "sudo: a password is required",
		"echo 'Warning: Permanently added n1' >&2; echo 'Permission denied (publickey).' >&2; exit 255": "Permission denied (publickey). To log in as another user, pass --ssh-user",
	} {
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, "ssh"), []byte("#!/bin/sh\n"+script), 0o700); err != nil {
			t.Fatal(err)
		}
		t.Setenv("PATH", dir)
		if _, err := Dial("nobody", "127.0.0.1"); err == nil || err.Error() != want {
			t.Errorf("%s: %v, want %s", script, err, want)
		}
	}
}
