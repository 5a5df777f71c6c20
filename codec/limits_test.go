package codec

import (
	"strings"
	"testing"
)

// The largest frames have the sizes of §1.2.
func TestLargestFrames(t *testing.T) {
	const owner, token, wait, seconds = 1, 1, 255, 1 // their values do not change a size
	key := letters(MaxKey)
	for _, c := range []struct {
		name  string
		frame []byte
		want  int
	}{
		{"acquire", AppendAcquire(nil, owner, wait, refMaxLease, key), 140},
		{"release", AppendRelease(nil, token, key), 138},
		{"extend", AppendExtend(nil, token, seconds, key), 142},
		{"grant", AppendGranted(nil, token, owner, key), 146},
		{"reply about a key", AppendGranted(nil, token, owner, key), MaxGranted},
	} {
		if len(c.frame) != c.want {
			t.Errorf("the largest %s has %d bytes, want %d", c.name, len(c.frame), c.want)
		}
	}
	if got := len(AppendMoved(nil, strings.Repeat("a", MaxFrame-1))); got != MaxFrame+1 {
		t.Errorf("the longest text makes a frame of %d bytes with its '\\n', want %d", got, MaxFrame+1)
	}
}

// A parser allocates nothing, whatever its outcome. Nor does an appender whose buffer has room.
func TestNoAllocations(t *testing.T) {
	long := letters(MaxKey)
	var requests [][]byte
	for _, c := range requestCases() {
		requests = append(requests, []byte(c.in))
	}
	var replies [][]byte
	for _, c := range replyCases() {
		replies = append(replies, []byte(c.in))
	}
	keys := keyCases()
	dst := make([]byte, 0, 8*MaxGranted)
	var request Request
	var reply Reply
	var sink int // sink keeps the compiler from removing the calls.
	for _, c := range []struct {
		name string
		run  func()
	}{
		{"ParseRequest", func() {
			for _, in := range requests {
				n, _ := ParseRequest(in, &request)
				sink += n
			}
		}},
		{"ParseReply", func() {
			for _, in := range replies {
				n, _ := ParseReply(in, &reply)
				sink += n
			}
		}},
		{"CheckKey", func() {
			for _, key := range keys {
				if CheckKey(key.key) {
					sink++
				}
			}
		}},
		{"ParseReason", func() {
			for r := ReasonNone; r <= ReasonNotActive; r++ {
				if _, ok := ParseReason(r.String()); ok {
					sink++
				}
			}
		}},
		{"appenders", func() {
			b := AppendAcquire(dst, 1, 1, 1, long)
			b = AppendRelease(b, 1, long)
			b = AppendGranted(b, 1, 1, long)
			b = AppendTimeout(b, 1, long)
			b = AppendReleased(b, 1, long)
			b = AppendMoved(b, "127.0.0.1:5225")
			b = AppendError(b, ReasonNotActive)
			sink += len(b)
		}},
	} {
		if allocs := testing.AllocsPerRun(20, c.run); allocs != 0 {
			t.Errorf("%s: %v allocations per run, want 0", c.name, allocs)
		}
	}
	_ = sink
}
