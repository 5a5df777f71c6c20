package access

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/auth"
)

const example = `[users.billing]
secret_file = "billing.secret"   # a comment
prefixes = ["billing/", "shared/"]
max_connections = 200

[quotas."billing/"]
holds = 10000
waiters = 2000
`

func load(t *testing.T, text, secrets string) (*Policy, error) {
	dir := t.TempDir()
	for name, text := range map[string]string{"access.toml": text, "billing.secret": secrets} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	admin, _ := auth.NewSecrets([]byte("hush-admin"))
	return (&File{Path: filepath.Join(dir, "access.toml")}).Load(admin)
}

func TestFileAsEditorsSaveIt(t *testing.T) {
	digests := map[string]bool{}
	for name, save := range map[string]func(string) string{
		"plain":      func(s string) string { return s },
		"no newline": strings.TrimSpace,
		"Notepad":    func(s string) string { return "\ufeff" + strings.ReplaceAll(s, "\n", "\r\n") },
		"UTF-16":     func(s string) string { return "\xff\xfe" + strings.Join(strings.Split(s, ""), "\x00") + "\x00" },
	} {
		p, err := load(t, save(example), save("old\nnew\n"))
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		digests[p.Digest()+string(p.Fingerprint())] = true
		u := p.Bearer("old").User
		if u != p.Bearer("new").User {
			t.Fatalf(`%s: the secrets "old" and "new" belong to different users, want the same`, name)
		}
		if u.MaxConnections != 200 {
			t.Errorf("%s: the user's MaxConnections is %d, want 200", name, u.MaxConnections)
		}
		if got := p.Quotas["billing/"].Waiters; got != 2000 {
			t.Errorf("%s: the quota of billing/ is %d waiters, want 2000", name, got)
		}
		if user := p.Bearer("hush-admin").User; user != nil {
			t.Errorf(`%s: the secret "hush-admin" belongs to the user %q, want no user`, name, user.Name)
		}
		if p.Bearer("") != nil {
			t.Errorf("%s: the empty secret is accepted, want it refused", name)
		}
		if u.Denied([]byte("billing/ shared/x")) != nil || string(u.Denied([]byte("billing/a shared"))) != "shared" {
			t.Errorf("%s: wrong prefixes", name)
		}
	}
	if len(digests) != 1 {
		t.Error("members would report a difference")
	}
}

func TestMembersCanTellEveryDifference(t *testing.T) {
	digests := map[string]bool{}
	for _, edit := range [][2]string{{}, {"users.billing", "users.web"}, {"shared/", "common/"}, {"200\n", "201\n"}, {"10000", "9"}, {"2000", "9"}, {`."billing/"`, `."b"`}} {
		p, err := load(t, strings.Replace(example, edit[0], edit[1], 1), "hush")
		if err != nil || digests[p.Digest()] {
			t.Fatalf("%q: %v, or the digest of another file", edit, err)
		}
		digests[p.Digest()] = true
	}
	ofBilling, _ := load(t, example, "hush")
	ofWeb, _ := load(t, strings.Replace(example, "users.billing", "users.web", 1), "hush")
	if string(ofBilling.Fingerprint()) == string(ofWeb.Fingerprint()) {
		t.Error("the fingerprint does not depend on whose a secret is")
	}
}

func TestMistakesNameLineAndCause(t *testing.T) {
	secrets := func(n int) (all string) {
		for i := range n {
			all += fmt.Sprintln("hush", i)
		}
		return all
	}
	edit := func(old, new string) string { return strings.Replace(example, old, new, 1) }
	for _, c := range []struct{ text, secrets, want string }{
		{example, secrets(255), "<nil>"},
		{example, secrets(256), "line 2: user billing: more than 256 secrets"},
		{example, "hush-admin ", "line 2: user billing: duplicate secret: AUTH_SECRET"},
		{example, "\n", "line 2: user billing: secret_file"},
		{example + "[users.web]\nprefixes = ['']\nsecret_file = 'billing.secret'", "hush", "line 11: user web: duplicate secret: user billing"},
		{example + `[quotas."billing/eu/"]`, "hush", "line 9: overlapping quotas"},
		{example + `[users.billing]`, "hush", "line 9: "},
		{edit("secret_file = \"billing.secret\"", "secret = 'hush'"), "hush", `line 2: unknown field "secret"`},
		{edit("quotas", "quota"), "hush", `line 6: unknown field "quota"`},
		{edit("10000", `"10000"`), "hush", `line 7: holds is "10000"`},
		{edit("200\n", "0\n"), "hush", "line 4: max_connections is 0"},
		{edit("prefixes", "#"), "hush", "line 1: prefixes must be"},
		{edit("shared/", "shared/*"), "hush", "line 3: \"shared/*\" is a pattern"},
		{edit("shared/", "a b"), "hush", "line 3: no key can begin"},
		{edit(`."billing/"`, ".billing/"), "hush", "line 6: "},
		{edit("[users.billing]", "[[users]]"), "hush", `line 1: "users" must be a table`},
		{"", "hush", "it is empty"},
	} {
		if _, err := load(t, c.text, c.secrets); !strings.Contains(fmt.Sprint(err), c.want) || strings.Contains(fmt.Sprint(err), "hush") {
			t.Errorf("%v, want %s", err, c.want)
		}
	}
}

func TestGaps(t *testing.T) {
	p, _ := load(t, example, "hush")
	if fit, tight := p.gaps(Limits{11112, 2223, 200}), p.gaps(Limits{11111, 2222, 199}); len(fit) != 0 || len(tight) != 3 {
		t.Errorf("%q and %q", fit, tight)
	}
}
