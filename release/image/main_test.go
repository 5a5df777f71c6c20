package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// The image has good names, whatever Go adds to the version.
func TestNames(t *testing.T) {
	t.Setenv("SOURCE_DATE_EPOCH", "0")
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	licences, out := t.TempDir(), t.TempDir()
	for _, file := range []string{"LICENSE", "THIRD-PARTY-LICENSES"} {
		if err := os.WriteFile(filepath.Join(licences, file), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if err := run(out, "1.2.3+dirty", licences, []string{self}); err != nil {
		t.Fatal(err)
	}
	var docker tarball.Manifest
	var index v1.IndexManifest
	for file, into := range map[string]any{"manifest.json": &docker, "index.json": &index} {
		data, err := os.ReadFile(filepath.Join(out, file))
		if err != nil {
			t.Fatal(err)
		}
		if err := json.Unmarshal(data, into); err != nil {
			t.Fatal(err)
		}
	}
	names := index.Manifests[0].Annotations
	tags := append(docker[0].RepoTags, names["io.containerd.image.name"], "ticketing:"+names["org.opencontainers.image.ref.name"])
	for _, tag := range tags {
		if _, err := name.NewTag(tag); err != nil {
			t.Error(err)
		}
	}
}

func TestLayerHasEndMarker(t *testing.T) {
	dir := t.TempDir()
	for _, file := range []string{"ticketing", "LICENSE", "THIRD-PARTY-LICENSES"} {
		if err := os.WriteFile(filepath.Join(dir, file), nil, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	layer, err := archive(filepath.Join(dir, "ticketing"), dir, time.Unix(0, 0))
	if err != nil || !bytes.HasSuffix(layer, make([]byte, 1024)) {
		t.Errorf("the layer does not end with two zero blocks: %v", err)
	}
}
