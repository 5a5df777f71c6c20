package main

import (
	"os/exec"
	"testing"

	"ticketing.example/internal/test/servertest"
)

// waitTimeout bounds every wait for an expected event. No test depends on how long anything takes.
const waitTimeout = servertest.Timeout

// start runs ticketing serve on free ports of loopback until the test is over: this test
// binary, which runs as the program (TestMain).
func start(t *testing.T, environ []string, args ...string) *servertest.Server {
	t.Helper()
	return servertest.StartCommand(t, command(environ, args...))
}

func command(environ []string, args ...string) *exec.Cmd {
	cmd := servertest.Command("ticketing", environ...)
	cmd.Args = append(cmd.Args, args...)
	return cmd
}
