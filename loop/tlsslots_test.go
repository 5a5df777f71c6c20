package loop

import (
	"os"
	"os/exec"
	"testing"
)

// The Go runtime turns a CPU quota into the initial GOMAXPROCS, so the test restarts itself with one.
func TestHandshakeSlotsFollowTheQuota(t *testing.T) {
	if os.Getenv("GOMAXPROCS") != "1" {
		cmd := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	} else if slots := newHandshakes(0).slots.free; slots != 1 {
		t.Errorf("%d slots for one CPU", slots)
	}
}
