package conform

import (
	"crypto/ecdsa"
	"crypto/x509"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/internal/test/servertest"
)

const (
	envAddr       = "TICKETING_ADDR"
	envSecret     = "AUTH_SECRET"
	envSecretFile = "AUTH_SECRET_FILE"
	envCA         = "TICKETING_TLS_CA"
	envCert       = "TICKETING_TLS_CERT"
	envKey        = "TICKETING_TLS_KEY"

	// hidden is a part of each secret and of each path that no error may show.
	hidden = "s3cr3t"
)

type variables map[string]string

func (v variables) with(name, value string) variables {
	v = maps.Clone(v)
	v[name] = value
	return v
}

func (v variables) without(name string) variables {
	v = maps.Clone(v)
	delete(v, name)
	return v
}

func (v variables) list() (all []string) {
	for name, value := range v {
		all = append(all, name+"="+value)
	}
	return all
}

type envOutcome string

const (
	envLocks   envOutcome = "takes a lock"
	envNoLock  envOutcome = "is accepted, and takes no lock"
	envRefused envOutcome = "is refused at once"
)

type envCase struct {
	env  variables
	want envOutcome
	// blames is the variable that a refusal names. With another outcome, it allows a library to refuse instead.
	blames string
}

func readFile(t *testing.T, path string) string {
	data, err := os.ReadFile(path)
	check(t, err)
	return string(data)
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func utf16Of(ascii string) string {
	return "\xff\xfe" + strings.Join(strings.Split(ascii, ""), "\x00") + "\x00"
}

// envCases starts servers, and returns the table for client-rules.md §4.5.
func envCases(t *testing.T) map[string]envCase {
	dir := filepath.Join(t.TempDir(), "my "+hidden)
	check(t, os.MkdirAll(dir+"/a/b", 0o700))
	check(t, os.Symlink("a/b", dir+"/link"))
	check(t, syscall.Mkfifo(dir+"/pipe", 0o600))
	file := func(content string) string {
		f, err := os.CreateTemp(dir+"/a", "")
		check(t, err)
		defer f.Close()
		_, err = f.WriteString(content)
		check(t, err)
		return f.Name()
	}
	const secret = hidden + "+/="
	authority, stranger := servertest.NewCA(t), servertest.NewCA(t)
	server, own := authority.Issue("server"), authority.Issue("client")
	expired := authority.IssueFor("expired", time.Now().Add(-2*time.Hour), time.Now().Add(-time.Hour), servertest.Host)
	cert, key := readFile(t, own.CertFile), readFile(t, own.KeyFile)
	sec1, err := x509.MarshalECPrivateKey(own.PrivateKey.(*ecdsa.PrivateKey))
	check(t, err)
	combined := file(key + cert)

	addr := servertest.Start(t).Client
	plain := variables{envAddr: addr}
	guarded := variables{envAddr: servertest.Start(t, "AUTH_SECRET="+secret).Client}
	mutual := variables{
		envAddr: servertest.Start(t, "AUTH_SECRET="+secret,
			"TLS_CERT_FILE="+server.CertFile, "TLS_KEY_FILE="+server.KeyFile, "TLS_CLIENT_CA_FILE="+authority.File).Client,
		envSecretFile: file(secret + "\n"), envCA: file(readFile(t, authority.File)), envCert: file(cert), envKey: file(key),
	}

	cases := map[string]envCase{
		"only an address":            {plain, envLocks, ""},
		"mutual TLS":                 {mutual, envLocks, ""},
		"other variables":            {plain.with("TICKETING_LEASE", "never").with("TICKETING_NAME", "\t").with("auth_secret", "x"), envLocks, ""},
		"no secret":                  {guarded, envNoLock, ""},
		"TLS to a plaintext server":  {plain.with(envCA, authority.File), envNoLock, ""},
		"another CA":                 {mutual.with(envCA, stranger.File), envNoLock, ""},
		"no client certificate":      {mutual.without(envCert).without(envKey), envNoLock, ""},
		"an expired certificate":     {mutual.with(envCert, expired.CertFile).with(envKey, expired.KeyFile), envNoLock, envCert},
		"a secret and a file":        {mutual.with(envSecret, secret), envRefused, envSecretFile},
		"an empty secret and a file": {mutual.with(envSecret, ""), envRefused, envSecret},
		"a certificate alone":        {mutual.without(envKey), envRefused, envKey},
		"a key alone":                {mutual.without(envCert), envRefused, envCert},
		"a pair without a CA":        {mutual.without(envCA), envRefused, envCA},
		"a key as the CA":            {mutual.with(envCA, mutual[envKey]), envRefused, envCA},
		"a CA in DER":                {mutual.with(envCA, file(string(own.Certificate.Certificate[0]))), envRefused, envCA},
		"a certificate in DER":       {mutual.with(envCert, file(string(own.Certificate.Certificate[0]))), envRefused, envCert},
		"a swapped pair":             {mutual.with(envCert, mutual[envKey]).with(envKey, mutual[envCert]), envRefused, envCert},
		"another key":                {mutual.with(envKey, file(readFile(t, server.KeyFile))), envRefused, envKey},
		"an encrypted key":           {mutual.with(envKey, file(encryptedKey)), envRefused, envKey},
		"text behind a key":          {mutual.with(envKey, file(strings.TrimSpace(key)+"%")), envRefused, envKey},
		"a pair in one file":         {mutual.with(envCert, combined).with(envKey, combined), envLocks, ""},
		"a certificate with its CA":  {mutual.with(envCert, file(cert+readFile(t, authority.File))), envLocks, ""},
		"a key in SEC 1":             {mutual.with(envKey, file(pemOf("EC PRIVATE KEY", sec1))), envLocks, envKey},
	}
	maps.Copy(cases, ownCACases(t, file))
	add := func(name string, base variables, variable, value string, want envOutcome) {
		c := envCase{env: base.with(variable, value), want: want}
		if want == envRefused {
			c.blames = variable
		}
		cases[variable+": "+name] = c
	}

	for _, typed := range []string{" A\r\n", `"A"`, `' A '`, "A\u00a0", "A, " + unreachable, unreachable + ",\nA", "A,[::1]:1"} {
		add(typed, plain, envAddr, strings.ReplaceAll(typed, "A", addr), envLocks)
	}
	for _, typed := range []string{
		"", " ", `""`, "A,", ",A", "A,A", "A A", "A;A", "A\nA", `"A`, `"A","A"`, `["A"]`, "tcp://A", "A/", "A # prod",
		"127.0.0.1", ":1", "::1:1", "127.0.0.1:0", "127.0.0.1:65536", "127.0.0.1:+1", "127.0.0.1: 1", "127.0.0.1:１", "127.0.0.1:http",
	} {
		add(typed, plain, envAddr, strings.ReplaceAll(typed, "A", addr), envRefused)
	}

	for typed, want := range map[string]envOutcome{
		"S": envLocks, "S\r\n": envLocks, "# new\n\nS\nold\n": envLocks,
		"old\nS\n": envNoLock, "S ": envNoLock, `"S"`: envNoLock,
		"": envRefused, " \n": envRefused, "# S\n# S\n": envRefused,
	} {
		text := strings.ReplaceAll(typed, "S", secret)
		add(typed, guarded, envSecret, text, want)
		add(typed, guarded, envSecretFile, file(text), want)
	}

	for variable, limit := range map[string]int{envSecretFile: 64 << 10, envCA: 1 << 20, envCert: 1 << 20, envKey: 1 << 20} {
		path := mutual[variable]
		content := readFile(t, path)
		full := content + strings.Repeat("\n", limit-len(content))
		for name, value := range map[string]string{
			"quoted":           `"` + path + "\"\r",
			"behind a link":    dir + "/link/../" + filepath.Base(path),
			"CRLF":             file(strings.ReplaceAll(content, "\n", "\r\n")),
			"byte order mark":  file("\ufeff" + content),
			"UTF-16":           file(utf16Of(content)),
			"no final newline": file(strings.TrimSpace(content)),
			"a comment":        file("# Zoë's\n" + content),
			"the largest":      file(full),
		} {
			add(name, mutual, variable, value, envLocks)
		}
		for name, value := range map[string]string{
			"no value": "", "missing": path + ".missing", "a directory": dir, "a pipe": dir + "/pipe", "a device": "/dev/null",
			"an empty file": file(""), "too large": file(full + "\n"), "the contents": hidden + content, "a long value": strings.Repeat(hidden, 1000),
		} {
			add(name, mutual, variable, value, envRefused)
		}
	}
	for _, variable := range []string{envCert, envKey} { // Python's ssl reads these two files itself
		c := cases[variable+": UTF-16"]
		cases[variable+": UTF-16"] = envCase{c.env, c.want, variable}
	}
	return cases
}

// encryptedKey makes OpenSSL ask for a password on the terminal, unless its caller prevents that.
const encryptedKey = `-----BEGIN ENCRYPTED PRIVATE KEY-----
MIGbMFcGCSqGSIb3DQEFDTBKMCkGCSqGSIb3DQEFDDAcBAjL2zUFNPAqSQICCAAw
DAYIKoZIhvcNAgkFADAdBglghkgBZQMEAQIEEG+HLeMp8WkIvw9tOBsEO20EQEY1
WFKAuZ8N5J23Dvy1mDafPs/X1SyohCXP8vyrVrEu98Dd5eHKY+0k4P40tNOkIcf7
zr1Q+ubTVul7CZGXN0o=
-----END ENCRYPTED PRIVATE KEY-----
`
