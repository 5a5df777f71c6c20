package loop

import (
	"context"
	"runtime/debug"
	"time"
)

// A server in steady state allocates nothing, so the garbage collector has no
// reason to run, and the garbage of a burst of connections or keys would
// stay resident for minutes. After a burst the memory is given back on purpose.
const (
	churnThreshold     = 512             // sessions begun and ended that make it worth while
	keysThreshold      = 16384           // keys gone from one shard that make it worth while
	reclaimQuietPeriod = time.Second     // the burst must have been over for this long
	reclaimMaxDelay    = 5 * time.Second // at most this often while it goes on
)

// countChurn counts a connection that came or went.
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

// watchMemory follows the number of keys of l and asks for tidying when many have
// gone.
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

// reclaimMemory gives memory back after bursts until ctx is done.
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
		srv.cfg.Processors.Enter()
		debug.FreeOSMemory()
		srv.cfg.Processors.Leave()
	}
}
