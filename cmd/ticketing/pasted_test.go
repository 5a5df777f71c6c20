package main

import (
	"encoding/base64"
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/alecthomas/kong"

	"ticketing.example/internal/test/servertest"
)

const (
	pastedBody = "MC4CAQAwBQYDK2VwBCIEINotARealKeyNotARealKeyNotARealKeyNotARealKe"
	pastedKey  = "-----BEGIN PRIVATE KEY-----\n" + pastedBody + "\n-----END PRIVATE KEY-----\n"
	needsAPath = " needs a path, but has the contents of a PEM file"
)

var pastedBase64 = base64.StdEncoding.EncodeToString([]byte(pastedKey))

// pastedForms are a key as shells, CI systems and Kubernetes Secrets deliver it.
var pastedForms = []string{
	pastedKey, `"` + pastedKey + `"`, strings.ReplaceAll(pastedKey, "\n", `\n`), strings.ReplaceAll(pastedKey, "\n", " "),
	"Bag Attributes\n" + pastedKey, pastedBase64, "'" + pastedBase64 + "'\n", "\ufeff \u00a0" + pastedBase64,
}

// wantKeyHidden checks that a message has the text, and nothing of the pasted key.
func wantKeyHidden(t *testing.T, message, text string) {
	t.Helper()
	if !strings.Contains(message, text) || regexp.MustCompile(`BEGIN|MC4C|LS0t|Bag`).MatchString(message) {
		t.Errorf("want %q and nothing of the key, got: %s", text, message)
	}
}

// pathFlags returns the flags that name a file or a directory, whatever their placeholder says.
func pathFlags(command *kong.Node) []*kong.Flag {
	path := regexp.MustCompile(`(?i)\b(file|dir|directory|folder|path)\b`)
	return slices.DeleteFunc(slices.Clone(command.Flags), func(f *kong.Flag) bool {
		return !path.MatchString(f.Name + " " + f.PlaceHolder + " " + f.Tag.Get("range"))
	})
}

func TestEachPathSettingRefusesAPastedKey(t *testing.T) {
	t.Parallel()
	tried := 0
	for _, command := range model(t).Leaves(false) {
		var words []string
		for node := command; node.Parent != nil; node = node.Parent {
			words = slices.Insert(words, 0, node.Name)
		}
		refuses := func(name string, environ []string, args ...string) {
			parser, err := newParser(&cli{}, &process{stdout: io.Discard, stderr: io.Discard, environ: environ})
			if err != nil {
				t.Fatal(err)
			}
			if _, err = parser.Parse(slices.Concat(words, args)); err == nil {
				t.Fatalf("%s accepts a key as %s", words, name)
			}
			wantKeyHidden(t, simplifyParseError(err).Error(), name+needsAPath)
		}
		for _, f := range pathFlags(command) {
			form := pastedForms[tried%len(pastedForms)] // all forms for each flag would take seconds
			tried++
			name := "--" + f.Name
			if len(f.Envs) > 0 {
				name = f.Envs[0] + " (" + name + ")"
				refuses(name, []string{f.Envs[0] + "=" + form})
			}
			refuses(name, nil, "--"+f.Name, form)
		}
	}
	if tried < 50 {
		t.Errorf("only %d flags name a path", tried)
	}
}

func TestNoCommandPrintsAPastedKey(t *testing.T) {
	t.Parallel()
	s := start(t, nil)
	run := func(code int, text string, environ []string, args ...string) {
		t.Helper()
		stdout, stderr := servertest.StartJob(t, servertest.ClientCommand(s, environ, args...)).Exits(code)
		wantKeyHidden(t, stdout+stderr, text)
	}
	const name = "TICKETING_TLS_KEY (--tls-key)"
	for _, form := range pastedForms {
		run(exitHealthUnknown, name+needsAPath, []string{"TICKETING_TLS_KEY=" + form}, "ping")
		run(exitSetting, name+needsAPath, nil, "lock", "--tls-key="+form, "k", "--", "true")
		run(exitSetting, "B.JSON"+needsAPath, nil, "bench", "compare", "--", "a.json", form)
	}
	for _, form := range []string{pastedKey, pastedBase64} {
		run(exitSetting, "TLS_KEY_FILE (--tls-key-file)"+needsAPath, []string{"TLS_KEY_FILE=" + form}, "serve", "--check")
		run(exitSetting, name+needsAPath, nil, slices.Concat([]string{"inspect", "--tls-key"}, strings.Fields(form))...)
		run(exitHealthUnknown, "[PEM text, not shown]", nil, "ping", "--tls-key=", form)
		run(exitSetting, "[PEM text, not shown]", nil, "inspect", "k", form)
		run(exitSetting, "(--wait) is PEM text, not shown: must be 0s..24h", nil, "acquire", "k", "--wait", "--tls-key="+form)
		run(exitSetting, "[PEM text, not shown]", nil, "acquire", "k", "--name", "--tls-key="+form)
	}

	// Only a path is refused, and only for these two marks.
	for _, path := range []string{"/missing/LS0tLS1CRUdJT", "LS0tLS1CRUdJ", "/missing/----BEGIN"} {
		exitsSaying(t, servertest.StartJob(t, servertest.ClientCommand(s, nil, "inspect", "k", "--tls-ca="+path)), exitSetting, path)
	}
	exitsSaying(t, servertest.StartJob(t, servertest.ClientCommand(s, nil, "lock", "k", "--", "echo", pastedKey)), exitOK, pastedBody)
}

// pastedValues are a key as it gets into an environment file.
var pastedValues = []string{pastedKey, `"` + pastedKey + `"`, pastedBase64, `"` + pastedBase64[:76] + "\n" + pastedBase64[76:] + `"`}

func TestHostSettingsRefuseAPastedKey(t *testing.T) {
	t.Parallel()
	addr := "TICKETING_ADDR=" + start(t, []string{"AUTH_SECRET=hush"}).Client + "\n"
	for _, f := range pathFlags(childOf(model(t), "inspect")) {
		for _, value := range pastedValues {
			h := newClientHost(t, addr+f.Envs[0]+"="+value)
			_, stderr := h.run("", "inspect", "k").Exits(exitSetting)
			wantKeyHidden(t, stderr, h.file+", line 2: "+f.Envs[0]+needsAPath)
		}
	}
	unused := "AUTH_SECRET_FILE=secrets # has no -----BEGIN\nTLS_KEY_FILE=" + pastedBase64
	_, stderr := newClientHost(t, addr+unused).run("", "inspect", "k").Exits(exitOK)
	wantKeyHidden(t, stderr, "unknown name TLS_KEY_FILE is ignored")
}

func TestPrepareRefusesAPastedKey(t *testing.T) {
	t.Parallel()
	for i, f := range slices.Concat(pathFlags(childOf(model(t), "serve")), pathFlags(childOf(model(t), "inspect"))) {
		dir := t.TempDir()
		writeFile(t, dir+"/common.env", f.Envs[0]+"="+pastedValues[i%len(pastedValues)])
		command := servertest.ClientCommand(nil, nil, "cluster", "prepare", "--dir="+dir, "n1=127.0.0.1", "n2=127.0.0.2", "n3=127.0.0.3")
		stdout, stderr := servertest.StartJob(t, command).Exits(exitSetting)
		wantKeyHidden(t, stdout+stderr, "common.env, line 1: "+f.Envs[0]+needsAPath)
	}
}
