package clustertest

import (
	"errors"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// These tests make whole volumes fail, lose power or change their data.

func onExt4AndXFS(t *testing.T, test func(*testing.T, servertest.FileSystem)) {
	for _, fs := range []servertest.FileSystem{servertest.Ext4, servertest.XFS} {
		t.Run(fs.Title, func(t *testing.T) { test(t, fs) })
	}
}

func newLoopVolume(t *testing.T, fs servertest.FileSystem) *servertest.Volume {
	v, err := servertest.NewVolume(servertest.DataDir(t), fs)
	need.Require(t, err)
	t.Cleanup(v.Close)
	return v
}

func TestVolumesFailAndHostsReboot(t *testing.T) {
	t.Parallel()
	onExt4AndXFS(t, failVolumesAndReboot)
}

// failVolumesAndReboot requires a power cut to keep the locks from before and after a fault of all volumes.
func failVolumesAndReboot(t *testing.T, fs servertest.FileSystem) {
	c := servertest.NewCluster(t, 3)
	var volumes []*servertest.Volume
	for _, n := range c.Nodes {
		v := newLoopVolume(t, fs)
		n.Data, volumes = v.Dir+"/data", append(volumes, v)
	}
	c.StartAll()
	mustAcquireByCLI(t, joinClientAddrs(c), "before")
	failVolumesUnderLoad(t, c, volumes)
	c.StartAll()
	token := mustAcquireByCLI(t, joinClientAddrs(c), "after")
	for i, n := range c.Nodes {
		n.Kill()
		t.Logf("%s has written %d files again", n.Name, strings.Count(n.Log.String(), "writing data again"))
		mustSucceed(t, volumes[i].CutPower())
	}
	c.StartAll()
	wantNotGranted(t, c, "before")
	wantNotGranted(t, c, "after")
	if next := mustAcquireByCLI(t, joinClientAddrs(c), "next"); next <= token {
		t.Errorf("token %d after %d", next, token)
	}
}

// failVolumesUnderLoad returns with all nodes stopped, and with volumes that work again.
func failVolumesUnderLoad(t *testing.T, c *servertest.Cluster, volumes []*servertest.Volume) {
	load := func() *exec.Cmd { // each write spans several blocks
		cmd := exec.CommandContext(t.Context(), servertest.Program(t), "bench", "--addr="+c.AwaitLeader().Client,
			"--connections=1", "--pipeline=128", "--key-size=128", "--ops=256", "--warmup=0s", "--wait=0s")
		cmd.Env = servertest.Environ()
		return cmd
	}
	_ = load().Run() // it only takes the log into its zero fill, where a sync needs no journal
	burst := load()
	for _, v := range volumes {
		mustSucceed(t, v.Sync())
	}
	for _, v := range volumes {
		mustSucceed(t, v.SetFailing(true))
	}
	mustSucceed(t, burst.Start())
	c.Until("a majority exits", func() bool { // the last node may have nothing to write
		return len(slices.DeleteFunc(slices.Clone(c.Nodes), (*servertest.Node).Running)) >= 2
	})
	_ = burst.Process.Kill() // it may have exited
	_ = burst.Wait()
	for i, v := range volumes {
		c.Nodes[i].Kill()
		mustSucceed(t, v.SetFailing(false))
		_ = v.Sync() // it reports the failed writes
		if err := errors.Join(os.WriteFile(v.Dir+"/probe", nil, 0o600), v.Sync()); err != nil {
			t.Logf("the fault has hit a journal, so that host reboots now: %v", err)
			mustSucceed(t, v.CutPower())
		}
	}
}

func TestPowerCutAfterPrepare(t *testing.T) {
	t.Parallel()
	onExt4AndXFS(t, func(t *testing.T, fs servertest.FileSystem) {
		v := newLoopVolume(t, fs)
		for _, change := range []string{"n1=127.0.0.1", "n2=127.0.0.2", "--renew"} {
			servertest.Run(t, 0, "cluster", "prepare", "--dir="+v.Dir+"/clusters/prod", change)
			want := readTree(t, v.Dir)
			mustSucceed(t, v.CutPower())
			wantTree(t, v.Dir, want)
		}
	})
}

// The steps of recover.md forget the locks behind the damage. The pause outlasts them, and their tokens do not repeat.
func TestRecoveryFromADamagedLog(t *testing.T) {
	t.Parallel()
	c := startCluster(t, 3, "MAX_HOLD=2h")
	var token uint64
	for _, key := range []string{"payroll", "damaged", "a", "b", "c", "forgotten"} {
		token = mustAcquireByCLI(t, joinClientAddrs(c), key)
	}
	n := c.AwaitLeader()
	const first = "/wal/0000000000000000-0000000000000000.wal"
	c.Until("the leader has written all locks", func() bool { return strings.Contains(readFile(t, n.Data+first), "forgotten") })
	for _, other := range c.Nodes {
		other.Kill()
		if other != n {
			wipeData(t, other)
		}
	}
	writeFile(t, n.Data+first, strings.Replace(readFile(t, n.Data+first), "damaged", "DAMAGED", 1))
	args := []string{"cluster", "recover", "--cluster-data-dir=" + n.Data}
	refusal := servertest.Run(t, 1, args...)
	named := regexp.MustCompile(`(?:damaged at byte|at position:) (\d+)`).FindStringSubmatch(refusal)
	if named == nil {
		t.Fatal(refusal)
	}
	size, err := strconv.ParseInt(named[1], 10, 64)
	mustSucceed(t, errors.Join(err, os.Truncate(n.Data+first, size), os.Truncate(n.Data+first, 32<<20)))
	wantContains(t, servertest.Run(t, 0, args...), "No key is granted for 2h0m0s")
	c.StartAll()
	wantNotGranted(t, c, "forgotten")
	c.Until("grants resume", func() bool {
		_, code := servertest.Output(t, "resume", "--admin-addr="+c.AwaitLeader().AdminAddr())
		return code == 0
	})
	wantNotGranted(t, c, "payroll")
	if next := mustAcquireByCLI(t, joinClientAddrs(c), "forgotten"); next <= token {
		t.Errorf("token %d after %d", next, token)
	}
}
