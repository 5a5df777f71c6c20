package access

import (
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"ticketing.example/internal/config/quota"
)

func TestWarnings(t *testing.T) {
	other := filepath.Join(t.TempDir(), "search.secret")
	if err := os.WriteFile(other, []byte("other"), 0o600); err != nil {
		t.Fatal(err)
	}
	sound := example + fmt.Sprintf("[quotas.'shared/']\nholds = 1\nwaiters = 1\n[users.search]\nsecret_file = %q\nprefixes = ['shared/x/']\nmax_connections = 7\n", other)
	for _, c := range []struct{ old, new, want string }{
		{"", "", ""},
		{"[users.search]", "[quotas.'biling/']\n[users.search]", `no user can reach: check its spelling" prefix=biling/`},
		{`[quotas."billing/"]`, `[quotas.bill]`, ""},
		{`[quotas."billing/"]`, `[quotas."billing/eu/"]`, `no quota limits the holds of user billing in \"billing/\"`},
		{"waiters = 1\n", "", `no quota limits the waiters of user billing in \"shared/\" (2 users have this gap)`},
		{"max_connections = 7", "", "user search has no max_connections"},
		{"max_connections = 7", "max_connections = 825", "max_connections add up to 1025"},
	} {
		p, err := load(t, strings.Replace(sound, c.old, c.new, 1), "hush")
		if err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		p.Warn(slog.New(slog.NewTextHandler(&log, nil)), Limits{1 << 20, 16384, 1024})
		got := log.String()
		if !strings.Contains(got, c.want) || c.want == "" && got != "" || strings.Contains(got, "reach") != strings.Contains(c.want, "reach") {
			t.Errorf("with %q for %q: %s", c.new, c.old, got)
		}
	}
}

func TestTooManyKeysAreRefusedBeforeDecoding(t *testing.T) {
	repeat := func(n int, format string) string {
		var text strings.Builder
		for i := range n {
			fmt.Fprintf(&text, format, i)
		}
		return text.String()
	}
	for _, text := range []string{
		repeat(90_000, "k%d=1\n"), repeat(90_000, "[k%d]\n"), repeat(90_000, "k%d.") + "k=1", "k=[{" + repeat(90_000, "k%d=1,") + "k=1}]",
	} {
		_, err := load(t, text, "hush")
		if want := "more than 8448 keys"; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("loading the file that begins %.20q: the error is %.200v, want one that contains %q", text, err, want)
		}
	}

	dir := t.TempDir()
	for i := range maxSecrets {
		if err := os.WriteFile(fmt.Sprint(dir, "/", i), fmt.Append(nil, "secret", i), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	largest := repeat(maxSecrets, "users.u%d.secret_file='%[1]d'\nusers.u%[1]d.prefixes=['']\nusers.u%[1]d.max_connections=1\n") +
		repeat(quota.MaxPrefixes, "quotas.'%d/'.holds=1\nquotas.'%[1]d/'.waiters=1\n")
	if err := os.WriteFile(dir+"/access.toml", []byte(largest), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := (&File{Path: dir + "/access.toml"}).Load(nil); err != nil {
		t.Errorf("the valid file with the most keys: %v", err)
	}
}

func TestTheManualListsEveryResource(t *testing.T) {
	page, err := os.ReadFile("../../../docs/internals/sharing.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range Resources {
		if r.Shared {
			r.Divided = "not divided: " + r.Divided
		}
		if row := fmt.Sprintf("| %s | %s |\n", r.Name, r.Divided); !strings.Contains(string(page), row) {
			t.Errorf("sharing.md lacks the row %s", row)
		}
	}
}
