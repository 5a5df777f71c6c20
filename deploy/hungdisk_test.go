package deploy

import (
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"ticketing.example/internal/test/need"
	"ticketing.example/internal/test/servertest"
)

// diskTrial is a real cluster in which some disks have a fault.
type diskTrial struct {
	*servertest.Cluster
	t        *testing.T
	promtool string
	leader   *servertest.Node // before the fault
	faulty   []*servertest.Node
	repairs  []func()
}

func newDiskTrial(t *testing.T) *diskTrial {
	promtool := need.Tool(t, "promtool")
	need.Tool(t, "strace")
	need.Slow(t)
	t.Parallel()
	c := servertest.NewCluster(t, 3)
	d := &diskTrial{Cluster: c, t: t, promtool: promtool, leader: c.StartAll()}
	// While a key is held, each node writes once a second.
	servertest.Run(t, 0, "acquire", "held", "--lease=250s", "--addr="+strings.Join(c.ClientAddrs(), ","))
	return d
}

func (d *diskTrial) injected(n *servertest.Node, repair func(), err error) {
	need.Require(d.t, err)
	d.t.Cleanup(repair)
	d.faulty, d.repairs = append(d.faulty, n), append(d.repairs, repair)
}

func (d *diskTrial) slowDisk(n *servertest.Node, by time.Duration) {
	repair, err := n.SlowDisk(by)
	d.injected(n, repair, err)
}

func (d *diskTrial) running() []*servertest.Node {
	return slices.DeleteFunc(slices.Clone(d.Nodes), func(n *servertest.Node) bool { return !n.Running() })
}

// awaitNamed waits until `cluster status` on every node names the faulty ones, in their rows and in a warning.
func (d *diskTrial) awaitNamed(cell, warning string) {
	d.t.Helper()
	for _, asked := range d.running() {
		for _, n := range d.faulty {
			want := regexp.MustCompile(`(?ms)^` + n.Name + ` [^\n]* ` + cell + ` \d.*^` + fmt.Sprintf(warning, n.Name))
			d.Until(fmt.Sprint(asked.Name, " shows ", want), func() bool {
				time.Sleep(200 * time.Millisecond)
				return want.MatchString(servertest.Run(d.t, 0, "cluster", "status", "--admin-addr="+asked.AdminAddr()))
			})
		}
	}
}

func (d *diskTrial) awaitReadiness(n *servertest.Node, code int, text string) {
	d.t.Helper()
	d.Until(fmt.Sprintf("/readyz of %s is %d with %q", n.Name, code, text), func() bool {
		got, body := n.Get("/readyz")
		return got == code && strings.Contains(body, text)
	})
	if code, body := n.Get("/healthz"); code != http.StatusOK {
		d.t.Errorf("a liveness probe would kill %s: %s", n.Name, body)
	}
}

// wantAlerts scrapes the cluster once each fault is 16 s old, and repeats that scrape. The disk's alert must fire at
// once, and no others but later must follow.
func (d *diskTrial) wantAlerts(series string, later ...string) {
	d.t.Helper()
	var want []string
	for _, n := range d.faulty {
		want = append(want, fmt.Sprintf(`alertname="TicketingDiskStalls",member=%q`, n.Name))
		for _, asked := range d.running() {
			d.Until("the fault is 16 s old", func() bool {
				time.Sleep(200 * time.Millisecond)
				return asked.Metrics()[fmt.Sprintf(series, n.Name)] > 16
			})
		}
	}
	const firing = `count by (alertname, member) (ALERTS{alertstate="firing",alertname!~"TicketingShortOfCPU|TicketingDiskNearlyFull"}) > bool 0`
	testRules(d.t, d.promtool, "1m", inputSeries([]scrapes{scrapeCluster(d.Cluster)}),
		[]map[string]any{queryTest(firing, 0, 1, want...), queryTest(firing, 20, 1, append(want, later...)...)})
}

// repair ends the faults. Each node must have logged each of them once, and then its end.
func (d *diskTrial) repair(message string) {
	d.t.Helper()
	for _, repair := range d.repairs {
		repair()
	}
	for _, asked := range d.running() {
		d.awaitReadiness(asked, http.StatusOK, "ready")
		for _, n := range d.faulty {
			count := func(message string) int {
				return len(regexp.MustCompile(message+`\W+node\W+`+n.Name).FindAllString(asked.Log.String(), -1))
			}
			d.Until(asked.Name+" logs that the disk is back", func() bool { return count("disk is back") > 0 })
			if got := count(message); got != 1 {
				d.t.Errorf("%s has logged %q %d times for %s:\n%s", asked.Name, message, got, n.Name, asked.Log)
			}
		}
	}
}

const (
	logAge      = `ticketing_cluster_member_write_age_seconds{file="log",member=%q}`
	snapshotAge = `ticketing_cluster_member_write_age_seconds{file="snapshot",member=%q}`
	diskStall   = `ticketing_cluster_member_disk_stall_seconds{member=%q}`

	notReadyAlert = `alertname="TicketingNotReady"`
)

// wantHangsNamed checks all tools for disks that hang.
func (d *diskTrial) wantHangsNamed(laterAlerts ...string) {
	d.t.Helper()
	d.awaitNamed("hung for", "the disk of %s hangs")
	for _, n := range d.faulty {
		d.awaitReadiness(n, http.StatusServiceUnavailable, "the disk of this node hangs")
	}
	d.wantAlerts(logAge, laterAlerts...)
}

func TestHungDisksAreNamed(t *testing.T) {
	t.Parallel()
	t.Run("leader", func(t *testing.T) {
		d := newDiskTrial(t)
		d.slowDisk(d.leader, servertest.Hang)
		d.wantHangsNamed(notReadyAlert)
		d.repair("disk hangs")
	})
	t.Run("follower", func(t *testing.T) {
		d := newDiskTrial(t)
		d.slowDisk(d.Follower(d.leader), servertest.Hang)
		d.wantHangsNamed(notReadyAlert)
		d.awaitReadiness(d.leader, http.StatusOK, "ready")
	})
	t.Run("all", func(t *testing.T) {
		d := newDiskTrial(t)
		for _, n := range append(slices.DeleteFunc(d.running(), func(n *servertest.Node) bool { return n == d.leader }), d.leader) {
			d.slowDisk(n, servertest.Hang)
		}
		d.awaitNamed("hung for", "the disk of %s hangs")
		for _, n := range d.Nodes {
			d.awaitReadiness(n, http.StatusServiceUnavailable, "the disk of this node hangs")
		}
	})
	t.Run("leader without a quorum", func(t *testing.T) {
		d := newDiskTrial(t)
		dead := d.Follower(d.leader)
		dead.Kill()
		d.slowDisk(d.leader, servertest.Hang)
		d.wantHangsNamed(notReadyAlert, `alertname="TicketingDown"`, `alertname="TicketingNoLeader"`,
			fmt.Sprintf(`alertname="TicketingMemberSilent",member=%q`, dead.Name))
		d.awaitReadiness(d.Follower(d.leader), http.StatusServiceUnavailable, "no leader is known; the disk of "+d.leader.Name+" hangs")
	})
}

// No write takes long enough to count as hung.
func TestDiskThatStaysBehindIsNamed(t *testing.T) {
	d := newDiskTrial(t)
	d.slowDisk(d.Follower(d.leader), 1300*time.Millisecond)
	d.awaitNamed("slow for", "the disk of %s is slow")
	d.wantAlerts(diskStall)
}

func TestHungSnapshotIsNamed(t *testing.T) {
	d := newDiskTrial(t)
	n := d.Follower(d.leader)
	growLog := func(entries uint64) {
		for d.AwaitLeader().Status().Commit < entries {
			servertest.Output(t, "bench", "--addr="+strings.Join(d.ClientAddrs(), ","), "--duration=300ms", "--warmup=0s", "--connections=1", "--pipeline=1", "--keys=8")
		}
	}
	growLog(14_000) // strace would slow this down
	repair, err := n.SlowSnapshots(n.Data, servertest.Hang)
	d.injected(n, repair, err)
	growLog(20_100)
	d.awaitNamed("snapshot hung for", "a snapshot of %s hangs")
	d.wantAlerts(snapshotAge)
	d.awaitReadiness(n, http.StatusOK, "ready")
	d.repair("snapshot hangs")
}
