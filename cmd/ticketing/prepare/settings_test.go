package prepare

import (
	"strings"
	"testing"
)

func TestAnEarlierClientFileStaysUntilItsSettingsChange(t *testing.T) {
	const earlier = "# Settings of the client commands, if this folder is installed as /etc/ticketing.\n" +
		"# Its secret opens every key: do not give it to teams.\nTICKETING_ADDR=n1:5225\n"
	p := &preparation{}
	p.record = &record{Files: map[string]string{"client/ticketing.env": hashOf([]byte(earlier))}}
	p.Client = &Folder{Settings: Settings{"TICKETING_ADDR": "n1:5225"}}
	if got := string(p.render(p.Client)); got != earlier {
		t.Errorf("the file has changed:\n%s", got)
	}
	p.Client.Settings["TICKETING_ADDR"] = "n2:5225"
	if got := string(p.render(p.Client)); !strings.Contains(got, ClientEtc) {
		t.Errorf("the comment is out of date:\n%s", got)
	}
}
