package loop

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"log/slog"
	"time"

	"ticketing.example/auth"
	"ticketing.example/internal/base/procs"
	"ticketing.example/internal/config/access"
	"ticketing.example/internal/config/keygroup"
	"ticketing.example/internal/replica"
	"ticketing.example/internal/replica/stranded"
	"ticketing.example/internal/statedir"
	"ticketing.example/shard"
)

// Config is the configuration of a Server. New checks it with Validate.
type Config struct {
	ListenAddr      string          // host:port for clients; port 0 picks a free one
	Loops           int             // event loops and shards, 1..256
	MaxConnections  int             // client connections, 1..8192 (§7)
	MaxWaiters      int             // waiters per key, 1..16384 (§7)
	MaxTotalWaiters int             // waiters of all keys, 1..65536 (§7)
	MaxKeys         int             // active keys, 1..16777216 (§7)
	MaxHold         time.Duration   // longest total hold time with lease extensions, 0..87600h in whole seconds; 0 disables them (§4.6)
	DrainTimeout    time.Duration   // how long a shutdown waits for sessions, 0..5m; 0 does not wait
	Secrets         *auth.Secrets   // nil: no authentication
	Access          *access.Policy  // nil: no users and no quotas. Its secrets replace Secrets
	TLS             *tls.Config     // nil: no TLS. It needs a certificate, and CAs for mutual TLS (§8.7)
	Logger          *slog.Logger    // nil: silent
	Processors      *procs.Governor // raises GOMAXPROCS while there is work outside the loops; may be nil
	Replica         replica.Log     // the replicated log of a cluster; nil: a single node
	State           *statedir.Dir   // a single node's state directory; nil: nothing is persisted
	V3Addr          string          // host:port of protocol 3; empty: it is not served
	ClusterName     string          // part of the cluster fingerprint in protocol 3
	LegacyClients   bool            // read a first acquire that is legal in both formats as a 0.3 client's (§1.11)
	FirstToken      uint64          // a single node's first token, unless its stored counter is higher; 0: from the clock
	Observer        Observer        // may be nil
	Groups          *keygroup.Table // the key groups to count by; may be nil

	MaxThreads int           // the most threads that run the loops, 1..Loops; 0: Loops
	MinThreads int           // 1..MaxThreads; 0: MaxThreads. Between the two, the number follows the load
	MoveEvery  time.Duration // for tests: the interval at which the number of threads changes at random; 0: never

	Stranded *stranded.Detector // is told of each request that a follower redirects; may be nil
}

// Observer receives the notable holds and waits of a server, for its history.
type Observer interface {
	// Observe is called on the given loop's thread, so never concurrently for one loop, and must not block. at
	// is n.At as wall-clock time.
	Observe(loop int, at time.Time, n shard.Note)
}

// Defaults returns the default settings, with one loop and a free loopback port.
func Defaults() Config {
	return Config{
		ListenAddr: "127.0.0.1:0", Loops: 1, MaxConnections: 1024, MaxWaiters: 2048, MaxTotalWaiters: 16384, MaxKeys: 1 << 20,
		MaxHold: 24 * time.Hour, DrainTimeout: 10 * time.Second,
	}
}

// Validate reports the first field that is out of its range, by the name of its
// setting, with its value and the allowed range.
func (c *Config) Validate() error {
	if c.ListenAddr == "" {
		return fmt.Errorf("LISTEN_ADDR is empty: must be host:port")
	}
	for _, f := range []struct {
		name            string
		value, min, max int
	}{
		{"LOOPS", c.Loops, 1, MaxLoops},
		{"LOOP_THREADS", c.MaxThreads, 0, c.Loops},
		{"LOOP_THREADS", c.MinThreads, 0, cmp.Or(c.MaxThreads, c.Loops)},
		{"MAX_CONNECTIONS", c.MaxConnections, 1, MaxConnectionsCap},
		{"MAX_WAITERS", c.MaxWaiters, 1, MaxWaitersCap},
		{"MAX_TOTAL_WAITERS", c.MaxTotalWaiters, 1, MaxTotalWaitersCap},
		{"MAX_KEYS", c.MaxKeys, 1, MaxKeysCap},
	} {
		if f.value < f.min || f.value > f.max {
			return fmt.Errorf("%s is %d: must be %d..%d", f.name, f.value, f.min, f.max)
		}
	}
	if c.Replica != nil && c.MaxKeys > ClusterMaxKeys {
		return fmt.Errorf("MAX_KEYS is %d: must be 1..%d in a cluster", c.MaxKeys, ClusterMaxKeys)
	}
	if c.MaxHold < 0 || c.MaxHold > MaxHoldCap || c.MaxHold%time.Second != 0 {
		return fmt.Errorf("MAX_HOLD is %v: must be 0s..%v in whole seconds", c.MaxHold, MaxHoldCap)
	}
	if c.FirstToken > MaxFirstToken {
		return fmt.Errorf("FIRST_TOKEN is %d: must be 1..%d", c.FirstToken, uint64(MaxFirstToken))
	}
	if c.DrainTimeout < 0 || c.DrainTimeout > MaxDrainTimeout {
		return fmt.Errorf("DRAIN_TIMEOUT is %v: must be 0s..%v", c.DrainTimeout, MaxDrainTimeout)
	}
	return nil
}
