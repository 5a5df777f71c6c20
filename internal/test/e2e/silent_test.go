package e2e

import (
	"testing"
	"time"
)

// BenchmarkSilent tells what connections that stay and finish nothing cost the
// server in memory: those that say nothing, and those that begin a line or a
// frame. The kernel's memory for a socket is not in it.
func BenchmarkSilent(b *testing.B) {
	const connections = 2000
	withTLS := newCertified(b).settings()
	for name, c := range map[string]struct {
		env  []string
		says []byte
	}{
		"says nothing":           {[]string{"AUTH_SECRET=" + secret}, nil},
		"255 bytes of a line":    {[]string{"AUTH_SECRET=" + secret}, []byte(text(255))},
		"191 bytes of a frame":   {nil, []byte("A" + text(190))},
		"says nothing, TLS":      {withTLS, nil},
		"half a ClientHello":     {withTLS, clientHello(b)[:200]},
		"a TLS header of 16 KiB": {withTLS, []byte{22, 3, 1, 0x40, 0}},
	} {
		b.Run(name, func(b *testing.B) {
			s := start(b, append([]string{"LOOPS=1", "MAX_CONNECTIONS=8192"}, c.env...)...)
			before := s.footprint(b)
			once := func() (inTime bool) {
				begun := time.Now()
				var all []*peer
				for range connections {
					p, err := s.tryDial(b, 0)
					if err != nil {
						b.Fatal(err)
					}
					defer p.close()
					all = append(all, p)
				}
				for _, p := range all {
					_ = p.write(c.says) // the server may have ended it
				}
				there := func() bool { return s.Metrics()["ticketing_connections"] == connections }
				await(b, "all are there", func() bool { return there() || time.Since(begun) > progress })
				now := s.footprint(b)
				if inTime = there(); inTime {
					b.ReportMetric(float64(now.Heap-before.Heap)/connections, "heap-B/conn")
					b.ReportMetric(float64(now.Resident-before.Resident)/connections, "resident-B/conn")
				}
				for _, p := range all {
					p.close()
				}
				await(b, "all have gone", func() bool { return s.Metrics()["ticketing_connections"] == 0 })
				return inTime
			}
			for range b.N {
				await(b, "the machine is fast enough", once) // the server ends connections that are silent for too long
			}
		})
	}
}
