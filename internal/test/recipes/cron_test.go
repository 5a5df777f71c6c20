package recipes

import (
	"os/exec"
	"regexp"
	"strings"

	"ticketing.example/internal/test/servertest"
)

// skipsQuietly runs the commands of the crontab and of the systemd service while the key is kept.
func (k *kitchen) skipsQuietly(page string) {
	if k.way != "shell" {
		return
	}
	for _, line := range []string{blocks(page, "crontab")[0], blocks(page, "ini")[0]} {
		command := regexp.MustCompile(`ticketing lock .*`).FindString(line)
		cmd := exec.Command("sh", "-c", strings.Replace(command, "/home/app/", "./", 1))
		cmd.Dir, cmd.Env = k.dir, append(k.environ(), "TICKETING_WAIT=0s")
		if stdout, stderr := servertest.StartJob(k, cmd).Exits(0); stdout+stderr != "" {
			k.Errorf("%s: %s%s", command, stdout, stderr)
		}
	}
	k.wants("begin ", 1)
}
