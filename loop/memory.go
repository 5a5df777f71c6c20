package loop

import (
	"context"
	"runtime/debug"
	"time"
)

// A server in steady state allocates nothing, so the garbage collector has no reason to run, and the garbage
// of a burst of connections or keys would stay resident for minutes. So after a burst the server forces a
// collection, and returns the memory to the operating system.
const (
	churnThreshold     = 512             // this many connections opened or closed count as a burst
	keysThreshold      = 16384           // this many keys removed from one shard count as a burst
	reclaimQuietPeriod = time.Second     // the collection waits until no connection has opened or closed for this long
	reclaimMaxDelay    = 5 * time.Second // the longest that the collection waits for such a period
)

// A reconnect storm begins when this many TLS handshakes wait for a CPU, and lasts until none does. Those that wait for
// their clients do not count.
const stormThreshold = 32

// maybeRelaxGC puts off garbage collections during a reconnect storm. They would take CPU time that the waiting
// handshakes need: each handshake leaves tens of kilobytes of garbage, so a small heap is collected very often.
func (srv *Server) maybeRelaxGC() {
	hs := srv.handshakes
	if hs.permits.Waiting() < stormThreshold {
		return
	}
	hadBegun := hs.storm.Swap(true)
	if hadBegun {
		return
	}
	go func() {
		srv.cfg.Processors.RelaxGCWhile(func() bool { return hs.permits.Waiting() > 0 })
		hs.storm.Store(false)
	}()
}

// countChurn counts a connection that has opened or closed.
func (srv *Server) countChurn() {
	if srv.churn.Add(1) >= churnThreshold {
		srv.requestReclaim()
	}
}

func (srv *Server) requestReclaim() {
	select {
	case srv.reclaim <- struct{}{}:
	default:
	}
}

// watchMemory requests a collection when the shard's keys have fallen to less than half of their peak, and by
// at least keysThreshold.
func (l *loop) watchMemory() {
	keys := l.shard.Keys()
	if keys > l.peakKeys {
		l.peakKeys = keys
	}
	if keys >= l.peakKeys>>1 {
		return
	}
	if l.peakKeys-keys >= keysThreshold {
		l.srv.requestReclaim()
	}
	l.peakKeys = keys
}

// reclaimMemory runs the requested collections until ctx is done.
func (srv *Server) reclaimMemory(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-srv.reclaim:
		}
		for waited := time.Duration(0); waited < reclaimMaxDelay; waited += reclaimQuietPeriod {
			before := srv.churn.Load()
			select {
			case <-ctx.Done():
				return
			case <-time.After(reclaimQuietPeriod):
			}
			if srv.churn.Load() == before {
				break
			}
		}
		srv.churn.Store(0)
		if srv.handshakes.storm.Load() {
			srv.requestReclaim() // tries again after the next quiet period
			continue
		}
		srv.cfg.Processors.Enter()
		debug.FreeOSMemory()
		srv.cfg.Processors.Leave()
	}
}
