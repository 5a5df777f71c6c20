package servertest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"ticketing.example/internal/test/need"
)

const nginxMain = `daemon off; master_process off; pid pid; error_log stderr; events {}
http {
	access_log off;
	client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
	%s
}`

// Nginx returns a command for [LaunchAt] that runs nginx with the given directives in its http block.
func Nginx(t testing.TB, directives string) *exec.Cmd {
	t.Helper()
	program, dir := need.Tool(t, "nginx"), t.TempDir()
	config := filepath.Join(dir, "main.conf")
	if err := os.WriteFile(config, fmt.Appendf(nil, nginxMain, directives), 0o600); err != nil {
		t.Fatal(err)
	}
	return exec.Command(program, "-p", dir, "-c", config)
}
