package auth

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

func mustSecrets(t testing.TB, all ...[]byte) *Secrets {
	t.Helper()
	secrets, err := NewSecrets(all...)
	if err != nil {
		t.Fatal(err)
	}
	return secrets
}

// checkVerdict checks the verdict of a server with the given secrets on a client that uses clientSecret.
func checkVerdict(t *testing.T, server *Secrets, clientSecret string, want Verdict) {
	t.Helper()
	line := refDigest([]byte(clientSecret), testNonce) + "\n"
	if _, got := newTestHandshake().Step([]byte(line), server); got != want {
		t.Errorf("the verdict on a client with the secret %q is %q, want %q", clientSecret, got, want)
	}
}

// checkErrorText checks that err contains want, and none of the secrets. It stops the test if err is nil.
func checkErrorText(t *testing.T, err error, want string, secrets ...string) {
	t.Helper()
	if err == nil {
		t.Fatalf("the error is nil, want one that contains %q", want)
	}
	if !strings.Contains(err.Error(), want) {
		t.Errorf("the error is %q, want it to contain %q", err, want)
	}
	for _, secret := range secrets {
		if strings.Contains(err.Error(), secret) {
			t.Errorf("the error is %q, want it without the secret %q", err, secret)
		}
	}
}

func TestNewSecretsNeedsASecret(t *testing.T) {
	if _, err := NewSecrets(); err == nil {
		t.Error("NewSecrets() succeeded, want an error")
	}
	if _, err := NewSecrets(nil); err == nil {
		t.Error("NewSecrets(nil) succeeded, want an error")
	}
}

// The error for an empty secret gives its position, and does not reveal the other secrets.
func TestNewSecretsRefusesAnEmptySecret(t *testing.T) {
	_, err := NewSecrets([]byte("hush"), []byte{}, []byte("quiet"))
	checkErrorText(t, err, "secret 2", "hush", "quiet")
}

func TestCallerOfNewSecretsMayReuseItsBytes(t *testing.T) {
	given := []byte("hush")
	secrets := mustSecrets(t, given, []byte(" "))
	given[0] = 'X'
	checkVerdict(t, secrets, "hush", Accepted)
	checkVerdict(t, secrets, "Xush", Denied)
}

// Every byte of a secret counts, also a space.
func TestNewSecretsKeepsSecretsVerbatim(t *testing.T) {
	secrets := mustSecrets(t, []byte("hush"), []byte(" "))
	if got := secrets.Len(); got != 2 {
		t.Fatalf("Len is %d, want 2", got)
	}
	checkVerdict(t, secrets, " ", Accepted)
	checkVerdict(t, secrets, "", Denied)
	checkVerdict(t, secrets, "hus", Denied)
	checkVerdict(t, secrets, "hush ", Denied)
}

func TestNilSecretsAreEmpty(t *testing.T) {
	var secrets *Secrets
	if got := secrets.Len(); got != 0 {
		t.Errorf("Len of nil is %d, want 0", got)
	}
}

// A secret file has one secret per line. Blank lines, comments, line ends and the file's encoding are no part of one.
func TestParseSecrets(t *testing.T) {
	for _, c := range []struct {
		name, file string
		secrets    []string
	}{
		{"one", "hush\n", []string{"hush"}},
		{"one, no newline at the end", "hush", []string{"hush"}},
		{"two", "hush\nquiet\n", []string{"hush", "quiet"}},
		{"two, no newline at the end", "hush\nquiet", []string{"hush", "quiet"}},
		{"of one byte", "h", []string{"h"}},
		{"blank lines", "\n\nhush\n\n \t \nquiet\n\n\n", []string{"hush", "quiet"}},
		{"spaces count", " hush\t\n", []string{" hush\t"}},
		{"any byte but newline", "a\x00b\xff\rc\u2028d\v\f\n", []string{"a\x00b\xff\rc\u2028d\v\f"}},
		{"the only line is no comment", "# hush\n", []string{"# hush"}},
		{"comments", "#\n # production\nhush\n#quiet\n", []string{"hush"}},
		{"CRLF", "hush\r\n\r\nquiet\r", []string{"hush", "quiet"}},
		{"byte order mark", "\ufeffhush\n", []string{"hush"}},
		{"byte order mark, which an older client takes for part of the secret", "\ufeffhush\n", []string{"\ufeffhush"}},
		{"byte order mark and comment", "\ufeff#\nhush\n", []string{"hush"}},
		{"two files joined, with their marks", "\ufeffhush\n\ufeffquiet\n", []string{"hush", "quiet"}},
		{"two files joined, and a client that sends the marks", "\ufeffhush\n\ufeffquiet\n", []string{"\ufeffhush", "\ufeffquiet"}},
		{"a comment, then a file with a mark", "#\n\ufeffhush\n", []string{"hush"}},
		{"two files joined, the second begins with a comment", "hush\n\ufeff#\nquiet\n", []string{"hush", "quiet"}},
		{"two files joined, the second begins with a blank line", "hush\n\ufeff\r\nquiet\n", []string{"hush", "quiet"}},
		{"UTF-16LE", "\xff\xfeh\x00i\x00\r\x00\n\x00", []string{"hi"}},
		{"UTF-16BE", "\xfe\xff\x00h\x00i", []string{"hi"}},
		{"raw bytes that resemble UTF-16", "h\x00i\x00", []string{"h\x00i\x00"}},
		{"raw bytes that begin like a mark", "\xff\xfehi", []string{"\xff\xfehi"}},
		{"the same twice", "hush\nhush\n", []string{"hush", "hush"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			secrets, err := ParseSecrets([]byte(c.file))
			if err != nil {
				t.Fatal(err)
			}
			if got := secrets.Len(); got != len(c.secrets) {
				t.Fatalf("%q has %d secrets, want %d", c.file, got, len(c.secrets))
			}
			for _, secret := range c.secrets {
				checkVerdict(t, secrets, secret, Accepted)
			}
			for _, blankOrComment := range []string{"", "#", "\ufeff", "\ufeff#"} {
				checkVerdict(t, secrets, blankOrComment, Denied)
			}
			if len(c.secrets) > 1 {
				checkVerdict(t, secrets, c.file, Denied) // the whole file is not a secret
			}
		})
	}
}

// A file without a secret is an error, which does not quote the file.
func TestParseSecretsNeedsASecret(t *testing.T) {
	for _, c := range []struct{ name, file, wantText string }{
		{"empty", "", "no secret"},
		{"only newlines", "\n\n", "no secret"},
		{"only blanks", " \n\t\n", "no secret"},
		{"only comments", "#\n# hush\n", "comment"},
	} {
		t.Run(c.name, func(t *testing.T) {
			secrets, err := ParseSecrets([]byte(c.file))
			if secrets != nil {
				t.Errorf("%q has %d secrets, want nil", c.file, secrets.Len())
			}
			checkErrorText(t, err, c.wantText, "hush", "quiet")
		})
	}
}

// No format verb and no JSON encoding reveals a secret, so a careless log line cannot leak one.
func TestSecretsArePrintedNowhere(t *testing.T) {
	s := mustSecrets(t, []byte("hush"), []byte("quiet"))
	type config struct{ Secrets *Secrets }
	asJSON, err := json.Marshal(config{s})
	if err != nil {
		t.Fatal(err)
	}
	printed := []string{string(asJSON)}
	for _, verb := range []string{"%v", "%+v", "%#v", "%s", "%q", "%x", "%X", "%d"} {
		printed = append(printed, fmt.Sprintf(verb, s), fmt.Sprintf(verb, *s), fmt.Sprintf(verb, config{s}))
		if got, want := fmt.Sprintf(verb, s), "auth.Secrets(2)"; got != want {
			t.Errorf("the verb %s prints %q, want %q", verb, got, want)
		}
	}
	const hushInHex, hushInDecimal = "68757368", "104 117 115 104"
	for _, text := range printed {
		for _, secret := range []string{"hush", "quiet", hushInHex, hushInDecimal} {
			if strings.Contains(strings.ToLower(text), secret) {
				t.Errorf("the output is %q, want it without the secret %q", text, secret)
			}
		}
	}
}

// FuzzParseSecrets checks that no line end, blank line or comment becomes a secret.
func FuzzParseSecrets(f *testing.F) {
	for _, file := range []string{"", "hush", "hush\nquiet\n", "\n \t\nhush\n", "hush\r\n", "\r", "a\rb\n"} {
		f.Add([]byte(file))
	}
	f.Fuzz(func(t *testing.T, file []byte) {
		s, err := ParseSecrets(file)
		if err != nil {
			return
		}
		text := string(DecodeText(file))
		hasSeveralLines := strings.Contains(strings.Trim(text, " \t\r\n"), "\n")
		for _, raw := range s.all {
			secret := string(raw)
			switch {
			case !strings.Contains("\n"+text, "\n"+secret):
				t.Fatalf("%q has the secret %q, want one that begins a line", file, secret)
			case strings.Contains(secret, "\n"):
				t.Fatalf("%q has the secret %q, want one without a newline", file, secret)
			case strings.HasSuffix(secret, "\r"):
				t.Fatalf("%q has the secret %q, want one without a final CR", file, secret)
			case strings.Trim(secret, " \t") == "":
				t.Fatalf("%q has the secret %q, want one that is not blank", file, secret)
			case hasSeveralLines && secret[0] == '#':
				t.Fatalf("%q has the secret %q, want one that is not a comment", file, secret)
			}
		}
	})
}
