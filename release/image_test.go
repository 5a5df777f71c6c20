package release

import (
	"bufio"
	"errors"
	"io"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// imageOf returns the image for this machine, out of the file that is published.
func imageOf(t *testing.T) v1.Image {
	t.Helper()
	dir := t.TempDir()
	if out, err := exec.Command("tar", "-C", dir, "-xf", built(t, "*_image.tar")).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	index, err := layout.ImageIndexFromPath(dir)
	if err != nil {
		t.Fatal(err)
	}
	named, err := index.IndexManifest()
	if err != nil {
		t.Fatal(err)
	}
	if len(named.Manifests) != 1 { // skopeo copies one name
		t.Fatalf("%d names", len(named.Manifests))
	}
	if index, err = index.ImageIndex(named.Manifests[0].Digest); err != nil {
		t.Fatal(err)
	}
	manifest, err := index.IndexManifest()
	if err != nil {
		t.Fatal(err)
	}
	if len(manifest.Manifests) != 2 {
		t.Errorf("%d platforms", len(manifest.Manifests))
	}
	for _, m := range manifest.Manifests {
		if m.Platform.Architecture == runtime.GOARCH {
			image, err := index.Image(m.Digest)
			if err != nil {
				t.Fatal(err)
			}
			return image
		}
	}
	t.Skipf("no image for %s", runtime.GOARCH)
	return nil
}

// The image runs as a container runs it: its files alone, its user, its
// environment; and its health check tells a server that runs from none.
func TestImageRuns(t *testing.T) {
	image := imageOf(t)
	file, err := image.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	if os.Getuid() != 0 {
		missing(t, "only root can change the root directory")
	}
	root := t.TempDir()
	if err := os.Chmod(root, 0o755); err != nil {
		t.Fatal(err)
	}
	layers, err := image.Layers()
	if err != nil {
		t.Fatal(err)
	}
	for _, layer := range layers {
		extract(t, layer, root)
	}
	user, group, _ := strings.Cut(file.Config.User, ":")
	uid, err1 := strconv.ParseUint(user, 10, 32)
	gid, err2 := strconv.ParseUint(group, 10, 32)
	if err := errors.Join(err1, err2); err != nil || uid == 0 {
		t.Fatalf("user %q: %v", file.Config.User, err)
	}
	inside := func(env []string, args ...string) *exec.Cmd {
		cmd := exec.Command(args[0], args[1:]...)
		cmd.Dir = "/"
		cmd.Env = append(file.Config.Env, env...)
		cmd.SysProcAttr = &syscall.SysProcAttr{
			Chroot: root, Credential: &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, Pdeathsig: syscall.SIGKILL,
		}
		return cmd
	}
	server := inside([]string{"LISTEN_ADDR=127.0.0.1:0", "ADMIN_ADDR=127.0.0.1:0"}, // any free ones
		append(file.Config.Entrypoint, file.Config.Cmd...)...)
	out, err := server.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	server.Stderr = os.Stderr
	if err := server.Start(); err != nil {
		t.Fatal(err)
	}
	defer server.Process.Kill()
	admin := ""
	for lines := bufio.NewScanner(out); admin == "" && lines.Scan(); {
		admin, _ = strings.CutPrefix(lines.Text(), "admin ")
		if admin == lines.Text() {
			admin = ""
		}
	}
	health := func() *exec.Cmd {
		if file.Config.Healthcheck.Test[0] != "CMD" {
			t.Fatalf("the health check is %q", file.Config.Healthcheck.Test)
		}
		return inside([]string{"ADMIN_ADDR=" + admin}, file.Config.Healthcheck.Test[1:]...)
	}
	if out, err := health().CombinedOutput(); err != nil {
		t.Errorf("a healthy server: %v\n%s", err, out)
	}
	server.Process.Signal(syscall.SIGTERM)
	if err := server.Wait(); err != nil {
		t.Errorf("the server: %v", err)
	}
	if err := health().Run(); err == nil {
		t.Error("a server that has ended is healthy")
	}
	if _, err := os.Stat(root + "/data/state"); err != nil {
		t.Errorf("locks are not kept where a volume would be: %v", err)
	}
}

func extract(t *testing.T, layer v1.Layer, root string) {
	t.Helper()
	files, err := layer.Uncompressed()
	if err != nil {
		t.Fatal(err)
	}
	defer files.Close()
	cmd := exec.Command("tar", "-C", root, "--same-owner", "-xpf", "-")
	cmd.Stdin = files
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// "docker load" reads manifest.json, and finds the same image by its name.
func TestImageLoads(t *testing.T) {
	path := built(t, "*_image.tar")
	image, err := tarball.ImageFromPath(path, nil)
	if err != nil {
		t.Fatal(err)
	}
	manifest, err := tarball.LoadManifest(func() (io.ReadCloser, error) { return os.Open(path) })
	if err != nil {
		t.Fatal(err)
	}
	if len(manifest) != 1 {
		t.Fatalf("manifest.json lists %d images, want 1", len(manifest))
	}
	tags := manifest[0].RepoTags
	if len(tags) != 2 {
		t.Fatalf("the image's tags are %q, want two", tags)
	}
	if want := "ticketing:latest"; tags[1] != want {
		t.Errorf("the image's second tag is %q, want %q", tags[1], want)
	}
	file, err := image.ConfigFile()
	if err != nil {
		t.Fatalf("reading the image's configuration: %v", err)
	}
	if got, want := file.Config.Entrypoint[0], "/ticketing"; got != want {
		t.Errorf("the image's entrypoint is %q, want %q", got, want)
	}
}
