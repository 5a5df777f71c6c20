package report

import "testing"

func TestShortLatency(t *testing.T) {
	for nanos, want := range map[float64]string{100: "0.1 µs", 1e3: "1 µs", 999_999.999_999: "1 ms", 2e7: "20 ms", 1e10: "10 s"} {
		if got := ShortLatency(nanos); got != want {
			t.Errorf("%v ns: %q, want %q", nanos, got, want)
		}
	}
}
