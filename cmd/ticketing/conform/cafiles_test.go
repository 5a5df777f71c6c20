package conform

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// TestCAFiles gives the same CA files to the command and to a driver. Both trust the server's CA, or neither does.
func TestCAFiles(t *testing.T) {
	need.Slow(t)
	t.Parallel()
	authority := servertest.NewCA(t)
	certificate := authority.Issue("server")
	s := servertest.Start(t, "TLS_CERT_FILE="+certificate.CertFile, "TLS_KEY_FILE="+certificate.KeyFile)
	ca, other := readFile(t, authority.File), readFile(t, servertest.NewCA(t).File)
	prefixed := func(prefix string) string {
		return prefix + strings.ReplaceAll(strings.TrimSpace(ca), "\n", "\n"+prefix) + "\n"
	}
	block := func(body string) string {
		return "-----BEGIN CERTIFICATE-----\n" + body + "\n-----END CERTIFICATE-----\n"
	}
	trusted := map[string]string{
		"plain":                      ca,
		"second":                     other + ca,
		"twice":                      ca + ca,
		"CRLF":                       strings.ReplaceAll(other+ca, "\n", "\r\n"),
		"UTF-16":                     utf16Of(ca),
		"with text":                  "# Zoë's CA - 2026\nsubject=x\n" + ca + "the end",
		"with a key":                 readFile(t, certificate.KeyFile) + ca,
		"spaces at line ends":        strings.ReplaceAll(ca, "\n", " \n"),
		"joined with marks":          "\ufeff" + other + "\ufeff" + ca,
		"joined without a newline":   strings.TrimSpace(other) + strings.TrimSpace(ca),
		"after a retired CA":         "# " + strings.ReplaceAll(other, "\n", "\n# ") + "\n" + ca,
		"after a retired first line": "#" + other + ca,
	}
	damaged := map[string]string{ // the command skips a damaged block, and a library may refuse the file
		"after a truncated block": other[:200] + "\n" + ca,
		"after bad base64":        block("A") + ca,
		"after what is no DER":    block("AAAA") + ca,
		"before what is no DER":   ca + block("AAAA"),
	}
	maps.Copy(trusted, damaged)
	refused := map[string]string{
		"another CA":               other,
		"commented out":            other + prefixed("# "),
		"commented out, first":     prefixed("#") + other,
		"commented out, alone":     prefixed("# "),
		"commented out otherwise":  other + prefixed("// "),
		"commented out, not ASCII": other + prefixed("§"),
		"first line commented out": other + "#" + ca,
		"last line commented out":  other + strings.Replace(ca, "-----END", "#-----END", 1),
		"body commented out":       other + strings.NewReplacer("#-----", "-----").Replace(prefixed("#")),
		"indented":                 other + prefixed("  "),
		"another label":            other + strings.ReplaceAll(ca, "CERTIFICATE", "RETIRED CERTIFICATE"),
		"empty":                    "\n",
	}
	l := worker{argv: driverArgs(t)}
	defer l.stopDriver()
	for want, files := range map[bool]map[string]string{true: trusted, false: refused} {
		for name, content := range files {
			path := filepath.Join(t.TempDir(), "ca.pem")
			if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
			if os.Getenv(driverVariable) == "" {
				cmd := servertest.Command(servertest.Program(t))
				cmd.Args = []string{cmd.Path, "acquire", "--addr=" + s.Client, "--tls-ca=" + path, "--shared", "k"}
				if out, err := cmd.CombinedOutput(); (err == nil) != want {
					t.Errorf("%s: the command trusts the CA: %v, want %v\n%s", name, err == nil, want, out)
				}
			}
			o := l.try(Case{Core: true, run: func(r *run) {
				rep := r.dispatch(request{Do: "open", Addresses: []string{s.Client}, CA: path}, "open").wantWithin(6*defaultTimeout, done, notExecuted)
				if rep.Result == done {
					rep = r.acquireWith(request{Shared: true}).wantWithin(6*defaultTimeout, granted, notExecuted)
				}
				if damaged[name] == "" && (rep.Result == granted) != want {
					t.Errorf("%s: the client trusts the CA: %v, want %v\n%s", name, !want, want, rep.Message)
				}
				r.open(unreachable) // there is a client to close
			}})
			if o.Err != nil {
				t.Errorf("%s: the driver's run has failed: %v\n%s", name, o.Err, strings.Join(o.Transcript, "\n"))
			}
		}
	}
}
