// Command image builds the container image of a version without a Docker daemon. The image has only a static
// binary, its licences and a directory for data.
//
// It writes an OCI image layout, with one name for the images of all platforms, and the manifest.json that
// "docker load" reads. release/dist.sh calls it.
package main

import (
	"archive/tar"
	"bytes"
	"debug/elf"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/layout"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// user is the server's UID and GID. It is numeric, because Kubernetes can verify a non-root user only by number.
const user = 65532

// config is how the image runs.
var config = v1.Config{
	Entrypoint: []string{"/ticketing"},
	Cmd:        []string{"serve"},
	User:       fmt.Sprintf("%d:%d", user, user),
	// The server listens on all of the container's addresses, which needs a secret or ALLOW_INSECURE=true. The
	// admin endpoint stays on loopback, where the health check reaches it; expose it only to monitoring. Held
	// locks outlive the container if a volume is mounted at /data.
	Env:          []string{"LISTEN_ADDR=0.0.0.0:5225", "ADMIN_ADDR=127.0.0.1:5280", "LOG_FORMAT=json", "STATE_DIR=/data"},
	ExposedPorts: map[string]struct{}{"5225/tcp": {}, "5290/tcp": {}}, // the client port and the peer port
	Healthcheck: &v1.HealthConfig{
		Test:     []string{"CMD", "/ticketing", "status", "--json"},
		Interval: 10 * time.Second, Timeout: 5 * time.Second, StartPeriod: 10 * time.Second, Retries: 3,
	},
	StopSignal: "SIGTERM",
}

func main() {
	out := flag.String("out", "", "the directory to write")
	version := flag.String("version", "", "the version, without v")
	licences := flag.String("licences", "", "the directory with the licences")
	flag.Parse()
	if err := run(*out, *version, *licences, flag.Args()); err != nil {
		fmt.Fprintln(os.Stderr, "image:", err)
		os.Exit(1)
	}
}

func run(out, version, licences string, binaries []string) error {
	seconds, err := strconv.ParseInt(os.Getenv("SOURCE_DATE_EPOCH"), 10, 64)
	if err != nil {
		return fmt.Errorf("SOURCE_DATE_EPOCH: %w", err)
	}
	created := time.Unix(seconds, 0).UTC()
	index := mutate.IndexMediaType(empty.Index, types.OCIImageIndex)
	var first v1.Image
	for _, binary := range binaries {
		image, platform, err := newImage(binary, version, licences, created)
		if err != nil {
			return fmt.Errorf("%s: %w", binary, err)
		}
		index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: image, Descriptor: v1.Descriptor{Platform: platform}})
		if first == nil {
			first = image
		}
	}
	tag := strings.ReplaceAll(version, "+", "-") // no tag may contain a plus sign
	named := mutate.AppendManifests(mutate.IndexMediaType(empty.Index, types.OCIImageIndex), mutate.IndexAddendum{Add: index,
		Descriptor: v1.Descriptor{Annotations: map[string]string{
			"org.opencontainers.image.ref.name": tag,
			"io.containerd.image.name":          "docker.io/library/ticketing:latest", // "docker load" with images in containerd
		}}})
	if _, err := layout.Write(out, named); err != nil {
		return err
	}
	return writeDockerManifest(out, first, "ticketing:"+tag, "ticketing:latest")
}

// newImage builds the image for the platform of the given binary.
func newImage(binary, version, licences string, created time.Time) (v1.Image, *v1.Platform, error) {
	platform, err := platformOf(binary)
	if err != nil {
		return nil, nil, err
	}
	files, err := archive(binary, licences, created)
	if err != nil {
		return nil, nil, err
	}
	layer, err := tarball.LayerFromOpener(
		func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(files)), nil },
		tarball.WithMediaType(types.DockerLayer))
	if err != nil {
		return nil, nil, err
	}
	// The OCI format has no health check, so Podman reads one only from an image in Docker's format.
	image := mutate.ConfigMediaType(mutate.MediaType(empty.Image, types.DockerManifestSchema2), types.DockerConfigJSON)
	image, err = mutate.Append(image, mutate.Addendum{Layer: layer, History: v1.History{
		Created: v1.Time{Time: created}, CreatedBy: "make dist", Comment: "ticketing " + version,
	}})
	if err != nil {
		return nil, nil, err
	}
	file, err := image.ConfigFile()
	if err != nil {
		return nil, nil, err
	}
	file = file.DeepCopy()
	file.Created = v1.Time{Time: created}
	file.OS, file.Architecture = platform.OS, platform.Architecture
	file.Config = config
	file.Config.Labels = map[string]string{
		"org.opencontainers.image.title":    "ticketing",
		"org.opencontainers.image.version":  version,
		"org.opencontainers.image.licenses": "MIT",
	}
	image, err = mutate.ConfigFile(image, file)
	return image, platform, err
}

func platformOf(binary string) (*v1.Platform, error) {
	file, err := elf.Open(binary)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	architecture := map[elf.Machine]string{elf.EM_X86_64: "amd64", elf.EM_AARCH64: "arm64"}[file.Machine]
	if architecture == "" {
		return nil, fmt.Errorf("no image for %v", file.Machine)
	}
	return &v1.Platform{OS: "linux", Architecture: architecture}, nil
}

// archive returns the files of the image as a tar archive.
func archive(binary, licences string, modified time.Time) ([]byte, error) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	add := func(h tar.Header, content []byte) error {
		h.ModTime = modified
		h.Size = int64(len(content))
		h.Format = tar.FormatPAX
		if err := w.WriteHeader(&h); err != nil {
			return err
		}
		_, err := w.Write(content)
		return err
	}
	for _, f := range []struct{ path, from string }{
		{"ticketing", binary},
		{"LICENSE", filepath.Join(licences, "LICENSE")},
		{"THIRD-PARTY-LICENSES", filepath.Join(licences, "THIRD-PARTY-LICENSES")},
	} {
		content, err := os.ReadFile(f.from)
		if err != nil {
			return nil, err
		}
		mode := int64(0o644)
		if f.from == binary {
			mode = 0o755
		}
		if err := add(tar.Header{Name: f.path, Typeflag: tar.TypeReg, Mode: mode}, content); err != nil {
			return nil, err
		}
	}
	// By this mark the server knows that / is a container's, and refuses to keep its locks there.
	if err := add(tar.Header{Name: ".ticketing-image", Typeflag: tar.TypeReg, Mode: 0o644}, nil); err != nil {
		return nil, err
	}
	// A new volume that is mounted at /data inherits this owner.
	if err := add(tar.Header{Name: "data/", Typeflag: tar.TypeDir, Mode: 0o700, Uid: user, Gid: user}, nil); err != nil {
		return nil, err
	}
	err := w.Close() // writes the end marker
	return archive.Bytes(), err
}

// writeDockerManifest adds the manifest.json that "docker load" needs to the layout. It lists only the given
// image, which is that of the first platform.
func writeDockerManifest(out string, image v1.Image, tags ...string) error {
	blob := func(h v1.Hash) string { return "blobs/" + h.Algorithm + "/" + h.Hex }
	name, err := image.ConfigName()
	if err != nil {
		return err
	}
	layers, err := image.Layers()
	if err != nil {
		return err
	}
	d := tarball.Descriptor{Config: blob(name), RepoTags: tags}
	for _, layer := range layers {
		digest, err := layer.Digest()
		if err != nil {
			return err
		}
		d.Layers = append(d.Layers, blob(digest))
	}
	data, err := json.Marshal(tarball.Manifest{d})
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(out, "manifest.json"), data, 0o644)
}
