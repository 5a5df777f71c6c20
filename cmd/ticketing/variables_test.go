package main

import (
	"os"
	"syscall"
	"testing"

	"ticketing.example/internal/test/servertest"
)

func TestMisspeltVariables(t *testing.T) {
	serve := childOf(model(t), "serve")
	for given, meant := range map[string]string{
		"MAX_CONECTIONS": "MAX_CONNECTIONS", "MAX_CONNETCIONS": "MAX_CONNECTIONS", "MAX_KEY": "MAX_KEYS", "max_keys": "MAX_KEYS",
		"LOGLEVEL": "LOG_LEVEL", "AUTH_SECRETS_FILE": "AUTH_SECRET_FILE",
		"MAX_KEYS": "", "PATH": "", "HOME": "", "LOOP": "", "LISTEN": "", "MAX_MEMORY": "", "LOG_DIR": "", "STATE_DIRS_OF_ALL": "",
	} {
		got := misspelt(serve, []string{given + "=1"})
		if meant == "" && len(got) != 0 || meant != "" && (len(got) != 1 || got[0] != misspeltVariable{given, meant}) {
			t.Errorf("%s: %v, want %q", given, got, meant)
		}
	}
}

// What is wrong with settings is said when the server starts.
func TestSettingsThatAreReported(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/secrets"
	writeFile(t, path, "one\ntw")
	unterminated := start(t, nil, "--auth-secret-file="+path)
	servertest.StartJob(t, servertest.ClientCommand(unterminated, []string{"AUTH_SECRET=# old\r\ntw\r\n"}, "acquire", "k")).Exits(exitOK)
	writeFile(t, path, "one\ntwo\n")
	if err := os.Chmod(path, 0o644); err != nil {
		t.Fatal(err)
	}
	s := start(t, []string{"MAX_CONECTIONS=5", "LOG_LEVEL=INFO"}, "--auth-secret-file="+path)
	s.Logs(0, `variable=MAX_CONECTIONS similar=MAX_CONNECTIONS`)
	s.Logs(0, `every user of this machine can read AUTH_SECRET_FILE`)
	s.Logs(0, `msg="dashboard available" url=http://`+s.Admin+`/`)

	// A file that is being written when it is read again changes nothing.
	writeFile(t, path, "three")
	s.Signal(syscall.SIGHUP)
	s.Logs(0, "keeping the previous secrets")
	servertest.StartJob(t, servertest.ClientCommand(s, []string{"AUTH_SECRET=two"}, "acquire", "k")).Exits(exitOK)
}

func TestUnknownVariables(t *testing.T) {
	app := model(t)
	for name, allowed := range map[string]bool{
		"TICKETING_ADDR": true, "TICKETING_KEY": true, "TICKETING_TOKEN": true,
		"TICKETING_MAX_KEYS": false, "TICKETING_": false, "TICKETING_PORTS": false, "TICKETING_SERVICE_HOSTS": false,
		// What Kubernetes sets beside Services named ticketing and ticketing-admin.
		"TICKETING_SERVICE_HOST": true, "TICKETING_SERVICE_PORT": true, "TICKETING_SERVICE_PORT_CLIENT": true,
		"TICKETING_PORT": true, "TICKETING_PORT_5225_TCP": true, "TICKETING_PORT_5225_TCP_ADDR": true,
		"TICKETING_ADMIN_SERVICE_HOST": true, "TICKETING_ADMIN_PORT_5280_TCP_PROTO": true,
		// What a Dockerfile sets, and what only resembles that.
		"TICKETING_VERSION": true, "TICKETING_RELEASE": true, "TICKETING_TAG": true, "TICKETING_REF": true, "TICKETING_COMMIT": true,
		"TICKETING_IMAGE": true, "TICKETING_IMAGE_TAG": true, "TICKETING_IMAGE_DIGEST": true, "TICKETING_ARCH": true,
		"TICKETING_DOWNLOAD_URL": true, "TICKETING_CHECKSUM": true, "TICKETING_SHA256": true, "TICKETING_SHA512SUM": true,
		"TICKETING_HOST": false, "TICKETING_URL": false, "TICKETING_SHARED": false, "TICKETING_TLS_VERSION": false, "TICKETING_VERSIONS": false,
		"OTHER_MAX_KEYS": true, "TICKETINGX": true,
	} {
		err := checkVariables(app, []string{"PATH=/bin", name + "=x"})
		if accepted := err == nil; accepted != allowed {
			t.Errorf("variable %s is accepted: %t, want %t (error: %v)", name, accepted, allowed, err)
		}
	}
}
