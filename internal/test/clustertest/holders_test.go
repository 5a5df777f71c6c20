package clustertest

import (
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"ticketing.example/client"
	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// The holders that owe no renewal begin first, so they would be listed before the frozen one.
func TestOnlyAHolderThatMissesARenewalIsSilent(t *testing.T) {
	t.Parallel()
	s, hosts := startJobServer(t)
	ctx, sound := t.Context(), newNamedClient(t, "sound", s.Client)
	const lease = 24 * time.Second
	servertest.Run(t, 0, "acquire", "command", "--lease=24s", "--addr="+s.Client)
	mustAcquire(t, sound, "renewed", client.Lease(lease), client.AutoExtend())
	manual := mustAcquire(t, sound, "manual", client.Lease(lease))
	need.Require(t, sound.ExtendWith(ctx, []string{"manual"}, manual.Token(), lease))
	hosts.run("kept --lease=24s", "true", 0)

	frozen := hosts.startRunner("job --also=second --name=frozen")
	defer frozen.kill()
	servertest.Pause(t, frozen.pids...)
	time.Sleep(10 * time.Second) // it has three more seconds
	awaitProblems(t, s, "silent second")
	awaitCommandOutput(t, s, "keys --by-holder --prefix=second", `^holders: 1\n\nKEYS +HOLDER\n1 +frozen\n$`)

	for _, pid := range frozen.pids {
		need.Require(t, syscall.Kill(pid, syscall.SIGCONT))
	}
	if !servertest.Until(func() bool {
		_, body := s.Get("/keys?overview=true")
		return !strings.Contains(body, `"silent"`)
	}) {
		t.Error("the holder is still silent, although it runs again")
	}
}

func TestKeysByHolder(t *testing.T) {
	t.Parallel()
	s, _ := startJobServer(t)
	for i, name := range []string{"a", "b", "b", "c", "c", "c"} {
		servertest.Run(t, 0, "acquire", fmt.Sprint("k/", i), "--lease=250s", "--name="+name, "--addr="+s.Client)
	}
	s = restartGracefully(s)
	awaitCommandOutput(t, s, "keys --by-holder --limit=2", `^holders: 3, shown: 2 .*\n\nKEYS +HOLDER\n3 +c\n2 +b\n$`)
	awaitCommandOutput(t, s, "keys k/1 --by-holder", `\n1 +b\n$`)
	awaitCommandOutput(t, s, "keys nothing --by-holder", `^holders: 0\n$`)
	awaitCommandOutput(t, s, "keys", `\nk/0 +at least \d`)
	awaitCommandOutput(t, s, "keys k/0", `\n\d+ +at least \d`)

	old := servertest.StartCommand(t, servertest.Command(servertest.ReleasedProgram(t, "0.21.0")))
	for _, format := range []string{"--json=false", "--json"} {
		wantContains(t, servertest.Run(t, 1, "keys", "--by-holder", format, "--admin-addr="+old.Admin), "needs a server of 0.22.0")
	}
}

func TestHistoryHasTheShortTermsOfAnElection(t *testing.T) {
	t.Parallel()
	s, _ := startJobServer(t, "KEY_GROUPS=shard/=leader")
	need.Require(t, mustAcquire(t, newNamedClient(t, "worker", s.Client), "shard/7").Release(t.Context()))
	awaitCommandOutput(t, s, "history shard/7", `(?s)^events: 1\n.* released +exclusive +worker\n`)
}
