//go:build linux

package host

import (
	"maps"
	"testing"

	"ticketing.example/cmd/ticketing/prepare"
)

func TestPreviousSettingsBringNoAccessBack(t *testing.T) {
	type settings = prepare.Settings
	for name, c := range map[string]struct{ previous, wanted, want settings }{
		"other settings return": {settings{"HTTP_ADDR": ":1"}, settings{"HTTP_ADDR": ":2", "LOOPS": "2"}, settings{"HTTP_ADDR": ":1"}},
		"teams were turned off": {settings{"ACCESS_FILE": "a", "ADMIN_REQUIRE_TOKEN": "true"}, settings{}, settings{"ADMIN_REQUIRE_TOKEN": "true"}},
		"teams were turned on":  {settings{}, settings{"ACCESS_FILE": "a"}, settings{}},
		"files were renamed":    {settings{"ACCESS_FILE": "a", "ADMIN_TOKEN_FILE": "t"}, settings{"ACCESS_FILE": "b", "ADMIN_TOKEN_FILE": "u"}, settings{"ACCESS_FILE": "b", "ADMIN_TOKEN_FILE": "u"}},
		"a secret by hand":      {settings{"AUTH_SECRET": "leaked"}, settings{"AUTH_SECRET_FILE": "s"}, settings{"AUTH_SECRET_FILE": "s"}},
		"mutual TLS stays on":   {settings{"TLS_CLIENT_CA_FILE": "c"}, settings{}, settings{"TLS_CLIENT_CA_FILE": "c"}},
	} {
		if got := withoutOldAccess(c.previous, c.wanted); !maps.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}
