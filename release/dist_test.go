package release

import (
	"archive/tar"
	"bufio"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"debug/elf"
	"debug/macho"
	"debug/pe"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// dist is where dist.sh puts its files.
const dist = "../dist"

// built returns the one file in dist that matches the pattern.
func built(t *testing.T, pattern string) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dist, pattern))
	if err != nil || len(files) != 1 {
		t.Fatalf("%s: %d files in %s; run: make dist", pattern, len(files), dist)
	}
	path, err := filepath.Abs(files[0])
	if err != nil {
		t.Fatal(err)
	}
	return path
}

// unpack returns the files of a tar archive by their path without its first part.
func unpack(t *testing.T, from io.Reader) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	for r := tar.NewReader(from); ; {
		h, err := r.Next()
		if errors.Is(err, io.EOF) {
			return files
		}
		if err != nil {
			t.Fatal(err)
		}
		if h.Typeflag != tar.TypeReg {
			continue
		}
		data, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		_, name, _ := strings.Cut(h.Name, "/")
		files[name] = data
	}
}

func archive(t *testing.T, platform string) map[string][]byte {
	t.Helper()
	data, err := os.ReadFile(built(t, "ticketing_*_"+platform+".tar.gz"))
	if err != nil {
		t.Fatal(err)
	}
	unzipped, err := gzip.NewReader(bytes.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}
	return unpack(t, unzipped)
}

// program returns the path of the released program for this machine.
func program(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "ticketing")
	if err := os.WriteFile(path, archive(t, "linux_"+runtime.GOARCH)["ticketing"], 0o755); err != nil {
		t.Fatal(err)
	}
	return path
}

// output runs a command that must succeed.
func output(t *testing.T, cmd *exec.Cmd) string {
	t.Helper()
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%q: %v\n%s", cmd.Args, err, out)
	}
	return strings.TrimSpace(string(out))
}

// serve starts a server that ends with the test, and returns the addresses that it prints.
func serve(t *testing.T, cmd *exec.Cmd) map[string]string {
	t.Helper()
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	background(t, cmd)
	addresses := map[string]string{}
	for lines := bufio.NewScanner(out); addresses["client"] == ""; { // printed last
		if !lines.Scan() {
			t.Fatalf("the server has exited: %v", cmd.Wait())
		}
		port, address, _ := strings.Cut(lines.Text(), " ")
		addresses[port] = address
	}
	return addresses
}

// background starts a command that ends with the test. If the test fails, it shows the end of the command's log.
func background(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	log := &bytes.Buffer{}
	cmd.Stderr, cmd.SysProcAttr = log, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
		if t.Failed() {
			t.Logf("%s: %s", cmd.Args[0], log.Bytes()[max(0, log.Len()-1500):])
		}
	})
}

func freeAddress(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}

// eventually waits until a condition holds.
func eventually(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(3 * time.Minute); !holds(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("timed out waiting until %s", what)
		}
	}
}

// Each archive has a program for its platform that needs no library, licences,
// completions and the manual page.
func TestArchives(t *testing.T) {
	for platform, check := range map[string]func(io.ReaderAt) error{
		"linux_amd64":   func(r io.ReaderAt) error { return staticELF(r, elf.EM_X86_64) },
		"linux_arm64":   func(r io.ReaderAt) error { return staticELF(r, elf.EM_AARCH64) },
		"darwin_amd64":  func(r io.ReaderAt) error { return machO(r, macho.CpuAmd64) },
		"darwin_arm64":  func(r io.ReaderAt) error { return machO(r, macho.CpuArm64) },
		"windows_amd64": func(r io.ReaderAt) error { _, err := pe.NewFile(r); return err },
	} {
		files := archive(t, platform)
		program := "ticketing"
		if strings.HasPrefix(platform, "windows") {
			program += ".exe"
		}
		if err := check(bytes.NewReader(files[program])); err != nil {
			t.Errorf("%s: %s: %v", platform, program, err)
		}
		t.Logf("%s: %.1f MB", platform, float64(len(files[program]))/1e6)
		for file, text := range map[string]string{
			"LICENSE": "the Ticketing authors", "THIRD-PARTY-LICENSES": "==== github.com/alecthomas/kong/COPYING", "ticketing.1": ".TH",
			"ticketing.bash": "complete -", "ticketing.zsh": "#compdef", "ticketing.fish": "complete -c",
		} {
			if !strings.Contains(string(files[file]), text) {
				t.Errorf("%s: %s does not contain %q", platform, file, text)
			}
		}
	}
}

func staticELF(r io.ReaderAt, machine elf.Machine) error {
	f, err := elf.NewFile(r)
	if err != nil {
		return err
	}
	if f.Machine != machine {
		return fmt.Errorf("for %v", f.Machine)
	}
	for _, p := range f.Progs {
		if p.Type == elf.PT_INTERP || p.Type == elf.PT_DYNAMIC {
			return fmt.Errorf("not static: it has %v", p.Type)
		}
	}
	return nil
}

func machO(r io.ReaderAt, cpu macho.Cpu) error {
	f, err := macho.NewFile(r)
	if err == nil && f.Cpu != cpu {
		err = fmt.Errorf("for %v", f.Cpu)
	}
	return err
}

// Each module whose code is in the program has its licence in the packages, and
// is in the bill of materials.
func TestEveryDependencyIsNamed(t *testing.T) {
	files := archive(t, "linux_amd64")
	program := filepath.Join(t.TempDir(), "ticketing")
	if err := os.WriteFile(program, files["ticketing"], 0o755); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("go", "version", "-m", program).Output()
	if err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(built(t, "*_sbom.cdx.json"))
	if err != nil {
		t.Fatal(err)
	}
	var bill struct {
		Components []struct{ Name, Version string }
	}
	if err := json.Unmarshal(data, &bill); err != nil {
		t.Fatal(err)
	}
	listed := map[string]bool{}
	for _, c := range bill.Components {
		listed[c.Name+" "+c.Version] = true
	}
	modules := 0
	for line := range strings.Lines(string(out)) {
		field := strings.Fields(line)
		if len(field) < 3 || field[0] != "dep" {
			continue
		}
		modules++
		if !strings.Contains(string(files["THIRD-PARTY-LICENSES"]), "\n==== "+field[1]+"/") {
			t.Errorf("no licence of %s", field[1])
		}
		if !listed[field[1]+" "+field[2]] {
			t.Errorf("%s %s is not in the bill of materials", field[1], field[2])
		}
	}
	if modules < 10 {
		t.Errorf("%d modules", modules)
	}
}

// A clone of the same commit in another directory gives the same program.
func TestReproducible(t *testing.T) {
	if out, err := exec.Command("git", "status", "--porcelain").Output(); err != nil || len(out) > 0 {
		missing(t, fmt.Sprintf("the work tree has changes that a clone does not have: %v\n%s", err, out))
	}
	root, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	clone := filepath.Join(t.TempDir(), "elsewhere")
	if out, err := exec.Command("git", "clone", "--quiet", root, clone).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	cmd := exec.Command("go", "build", "-buildvcs=auto", "-ldflags=-s -w -X main.releaseVersion=v"+output(t, exec.Command("./version.sh")), "-o", "ticketing", "./cmd/ticketing")
	cmd.Dir = clone
	cmd.Env = append(os.Environ(), "GOFLAGS=-trimpath", "CGO_ENABLED=0", "GOOS=linux", "GOARCH=amd64")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	again, err := os.ReadFile(filepath.Join(clone, "ticketing"))
	if err != nil {
		t.Fatal(err)
	}
	if sha256.Sum256(again) != sha256.Sum256(archive(t, "linux_amd64")["ticketing"]) {
		t.Error("the clone gives another program")
	}
}

// The checksums are those of all the files.
func TestChecksums(t *testing.T) {
	cmd := exec.Command("sha256sum", "--check", "--strict", "--quiet", "SHA256SUMS")
	cmd.Dir = dist
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
	sums, err := os.ReadFile(filepath.Join(dist, "SHA256SUMS"))
	if err != nil {
		t.Fatal(err)
	}
	files, err := os.ReadDir(dist)
	if err != nil {
		t.Fatal(err)
	}
	if lines := bytes.Count(sums, []byte("\n")); lines != len(files)-1 {
		t.Errorf("%d checksums of %d files", lines, len(files)-1)
	}
}

// missing is need.Missing for this module, which does not depend on the server's.
func missing(t *testing.T, reason string) {
	t.Helper()
	if os.Getenv("TEST_STRICT") == "1" {
		t.Fatal(reason)
	}
	t.Skip("missing prerequisite: " + reason)
}

func needTools(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			missing(t, name+" is not installed")
		}
	}
}
