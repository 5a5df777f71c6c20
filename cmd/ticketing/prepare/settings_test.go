package prepare

import (
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestAnEarlierClientFileIsRewrittenWithoutARevision(t *testing.T) {
	const (
		file  = ClientFolder + "/" + EnvFile
		lines = "# Its secret opens every key: do not give it to teams.\n" +
			"AUTH_SECRET_FILE=/etc/ticketing/secrets\nTICKETING_ADDR=10.0.0.1:5225\nTICKETING_TLS_CA=/etc/ticketing/clients-ca.crt\n"
	)
	for release, header := range map[string]string{
		"0.11.0": "# Settings of the client commands, if this folder is installed as /etc/ticketing.\n",
		"0.19.0": "# Settings of the client commands. Install this folder as /etc/ticketing-cli:\n# they then look there for the files that are named below.\n",
	} {
		dir := t.TempDir() + "/prod"
		prepare := func(dir string, nodes ...Node) *Result {
			r, err := Run(Request{Dir: dir, Nodes: nodes, Valid: 365 * 24 * time.Hour, Check: func(Settings, bool) error { return nil }})
			if err == nil {
				err = r.Save()
			}
			if err != nil {
				t.Fatal(err)
			}
			return r
		}
		before := prepare(dir, Node{Name: "n1", Hosts: []string{"10.0.0.1"}})
		before.record.Files[file] = hashOf([]byte(header + lines))
		if err := writeFile(dir+"/"+file, []byte(header+lines), fileMode); err != nil {
			t.Fatal(err)
		}
		if err := before.Save(); err != nil {
			t.Fatal(err)
		}

		// A pipeline that does not commit makes the same revision with each release.
		checkout := t.TempDir() + "/prod"
		if err := os.CopyFS(checkout, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(checkout+"/"+CommonFile, []byte("MAX_HOLD=2h\n"), fileMode); err != nil {
			t.Fatal(err)
		}
		changed := prepare(checkout).record
		changed.Files[file] = hashOf([]byte(header + lines))
		if got, want := changed.Revisions[1], before.record.nextRevision(changed.Files); got != want {
			t.Errorf("%s: the revision of a change is %s, want that release's %s", release, got, want)
		}

		after := prepare(dir)
		const path = "AUTH_SECRET_FILE=/etc/ticketing-cli/secrets\n"
		if text, err := os.ReadFile(dir + "/" + file); !strings.Contains(string(text), path) {
			t.Errorf("%s: the file is %q (error: %v), want it with %q", release, text, err, path)
		}
		if got, want := after.record.Revisions, before.record.Revisions; !slices.Equal(got, want) {
			t.Errorf("%s: the revisions are %v, want %v", release, got, want)
		}
		if after.Notes != nil {
			t.Errorf("%s: the notes are %q, want none", release, after.Notes)
		}
	}
}
