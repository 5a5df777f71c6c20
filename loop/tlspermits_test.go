package loop

import (
	"os"
	"os/exec"
	"testing"
	"time"
)

// The Go runtime turns a CPU quota into the initial GOMAXPROCS, so the test restarts itself with one.
func TestHandshakePermitsFollowTheCPUQuota(t *testing.T) {
	if os.Getenv("GOMAXPROCS") != "1" {
		cmd := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	slots, stays := newHandshakes(0).permits, func() error { return nil }
	if first, second := slots.Enter(time.Now(), stays), slots.Enter(time.Now(), stays); first != nil || second == nil {
		t.Errorf("with one CPU, the first handshake gets %v and the second %v", first, second)
	}
}
