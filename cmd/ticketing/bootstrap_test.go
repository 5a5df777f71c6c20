//go:build linux

package main

import (
	"log/slog"
	"strings"
	"testing"
)

func TestForceBootstrapHasTwoNames(t *testing.T) {
	for given, want := range map[string]bool{
		"":                              false,
		"CLUSTER_FORCE_BOOTSTRAP=false": false,
		"CLUSTER_FORCE_BOOTSTRAP=true":  true,
		"--cluster-force-bootstrap":     true,
		"CLUSTER_FOUND=true":            true,
		"--cluster-found":               true,
		"CLUSTER_FOUND=false CLUSTER_FORCE_BOOTSTRAP=true": true,
	} {
		args := []string{"serve"}
		environ := []string{"CLUSTER_NODE_ID=n1", "CLUSTER_PEERS=n1=127.0.0.1:5290", "CLUSTER_DATA_DIR=" + t.TempDir()}
		for word := range strings.FieldsSeq(given) {
			if strings.HasPrefix(word, "--") {
				args = append(args, word)
			} else {
				environ = append(environ, word)
			}
		}
		var commands cli
		parser, err := newParser(&commands, &process{environ: environ})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := parser.Parse(args); err != nil {
			t.Fatalf("%q: %v", given, err)
		}
		cfg, err := commands.Serve.clusterConfig(slog.New(slog.DiscardHandler))
		if err != nil || cfg.Found != want {
			t.Errorf("%q: %+v, %v; want Found = %v", given, cfg, err, want)
		}
	}
}
