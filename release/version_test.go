package release

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// version.sh keeps the copies of the version equal, and the version above every release.
func TestVersionScript(t *testing.T) {
	clone := t.TempDir()
	output(t, exec.Command("sh", "-ec", `git -C .. ls-files -z release clients | tar -C .. --null -T - -cf - | tar -C "$0" -xf -`, clone))
	for _, step := range []struct {
		script, want string
		fails        bool
	}{
		{"git init -q && release/version.sh 7.10.0 && git add . && commit && release/version.sh", `^7\.10\.0-dev\.\d{14}\.g[0-9a-f]{12}$`, false},
		{"git grep -F 7.10.0 -- release/VERSION 'clients/*/p*' clients/java/README.md | wc -l", "^7$", false},
		{"git tag v7.9.0 && release/version.sh", "has the tag v7.9.0", true},
		{"commit && git tag v7.10.0-rc.1 && release/version.sh", "has the tag v7.10.0-rc.1", true},
		{"commit && release/version.sh", `^7\.10\.0-dev`, false},
		{"commit && git tag v7.10.0 && release/version.sh", `^7\.10\.0$`, false},
		{"commit && release/version.sh", "must be above the last release", true},
		{"release/version.sh 7.9.1 && release/version.sh", "must be above the last release", true},
		{"release/version.sh 7.10.1 && release/version.sh", `^7\.10\.1-dev`, false},
		{"git checkout -q clients/java/pom.xml && release/version.sh", "pom.xml does not have the version 7.10.1", true},
		{"release/version.sh v8", "must be MAJOR.MINOR.PATCH", true},
	} {
		cmd := exec.Command("sh", "-c", "commit() { git -c user.name=test -c user.email=test@example.org commit -q --allow-empty -m test; }; "+step.script)
		cmd.Dir = clone
		out, err := cmd.CombinedOutput()
		if (err != nil) != step.fails || !regexp.MustCompile(step.want).MatchString(strings.TrimSpace(string(out))) {
			t.Fatalf("%s: %v, want %s:\n%s", step.script, err, step.want, out)
		}
	}
}

// The package replaces those of earlier releases, and a prerelease gives way to its release.
func TestPackageVersion(t *testing.T) {
	next := strings.TrimSpace(source(t, "", "release/VERSION"))
	version := output(t, exec.Command("dpkg-deb", "--field", built(t, "*_"+debianArchitecture(t)+".deb"), "Version"))
	if says := output(t, exec.Command(program(t), "version")); !strings.HasPrefix(says, "ticketing v"+strings.Replace(version, "~", "-", 1)+"\n") {
		t.Errorf("the package has the version %s, and its program says: %s", version, says)
	}
	output(t, exec.Command("dpkg", "--compare-versions", version, "gt", "0.21.0"))
	if version != next && !strings.HasPrefix(version, next+"~") {
		t.Errorf("the package has the version %s, want %s or a prerelease of it", version, next)
	}
}
