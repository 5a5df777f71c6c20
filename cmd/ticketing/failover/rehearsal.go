package failover

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"ticketing.example/client"
	"ticketing.example/cmd/ticketing/ping"
	"ticketing.example/codec"
)

const (
	// MaxKeyPrefix leaves room in a key for "failover:", the run's ID and a counter.
	MaxKeyPrefix = codec.MaxKey - 32

	// parallelStarts is how many clients connect at once. All at once would be a reconnect storm.
	parallelStarts = 16
	// startTimeout is how long each client may take to get its first lock.
	startTimeout = 10 * time.Second
	// lastProbeGrace lets a short outage pass that coincides with the end of the run.
	lastProbeGrace = time.Second
	// releaseTimeout bounds the wait for the releases at the end.
	releaseTimeout = 5 * time.Second
	// retryDelay follows an acquire that was refused, as by a full server.
	retryDelay = 100 * time.Millisecond
)

// Config describes a rehearsal.
type Config struct {
	Client    client.Config // Client.Logger is replaced
	Clients   int           // at least 1
	Lease     time.Duration // whole seconds
	KeyPrefix string
	// Rate is the number of probes per second, of all clients together. With 0, the clients only hold their keys,
	// like idle jobs, and no outage is measured.
	Rate float64
	// Connecting is called once per second until all clients hold their keys. It may be nil.
	Connecting func(holding, all int)
	// Ping is the check of the addresses before the start, for the result. It may be nil.
	Ping *ping.Result
}

// Rehearsal is a running test.
type Rehearsal struct {
	cfg       Config
	keyPrefix string // unique to the run
	holders   []*holder

	ctx     context.Context // done when the holders are to release their keys
	release context.CancelFunc
	running sync.WaitGroup

	// mu guards the fields below, and those of the holders, holds and probes.
	mu            sync.Mutex
	phase         phase
	began         time.Time // when all clients held their keys
	result        Result
	greatestToken uint64
	probes        probes
	outages       []*outage
	open          *outage // the last of outages until it is closed, or nil
	lag           lag
	timeline      timeline
}

// phase is the stage of a rehearsal. It only moves forward.
type phase uint8

const (
	connecting phase = iota
	measuring
	finishing // the probes in flight show whether the run ends with service
	releasing // no probe begins or counts any more
)

// Start returns when all clients hold their keys. ctx only cancels the start; the caller must call Stop. If the start
// fails after a wrong grant, the error wraps that Violation.
func Start(ctx context.Context, cfg Config) (*Rehearsal, error) {
	r := &Rehearsal{cfg: cfg, keyPrefix: cfg.KeyPrefix + "failover:" + rand.Text()[:8] + ":", result: newResult(cfg)}
	r.result.addPing(cfg.Ping)
	r.ctx, r.release = context.WithCancel(context.Background())
	r.lag.tickDue = time.Now().Add(tick)
	r.running.Go(r.monitor)
	if err := r.prepare(ctx); err != nil {
		return nil, r.abortStart(err)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.phase, r.began = measuring, time.Now()
	r.result.Started = r.began
	r.lag = lag{tickDue: r.began.Add(tick)}
	for _, h := range r.holders {
		h.hold.recordDeadline(r.began) // the monitor has not followed the renewals so far
	}
	r.spreadRenewals(r.began)
	if cfg.Rate > 0 {
		r.running.Go(r.pace)
	}
	return r, nil
}

// abortStart releases the keys, and adds to err what was seen while connecting.
func (r *Rehearsal) abortStart(err error) error {
	r.shutDown(releaseTimeout)
	if r.lag.longest >= noticeableLag {
		err = fmt.Errorf("%w; also, this host was short of CPU for %s", err, secondsText(r.lag.total.Seconds()))
	}
	if len(r.result.Violations) > 0 {
		err = fmt.Errorf("%w; before that, the server broke its guarantees: %w", err, r.result.Violations[0])
	}
	return err
}

func (r *Rehearsal) prepare(ctx context.Context) error {
	for i := range r.cfg.Clients {
		h, err := r.newHolder(i)
		if err != nil {
			return err
		}
		r.holders = append(r.holders, h)
	}
	holding, err := r.connect(ctx)
	if err != nil {
		return explainStart(err, holding, r.cfg.Clients)
	}
	if err := r.calibrate(ctx); err != nil {
		return explainStart(err, holding, r.cfg.Clients)
	}
	return nil
}

// connect starts the holders, and returns how many have got their keys. The first one goes alone, so that a wrong
// setting does not cost the server many handshakes.
func (r *Rehearsal) connect(ctx context.Context) (holding int, err error) {
	progress := time.NewTicker(time.Second)
	defer progress.Stop()
	outcomes := make(chan error, len(r.holders))
	for next := 0; holding < len(r.holders); {
		// The number that connect at once doubles, up to parallelStarts.
		limit := min(2*holding+1, holding+parallelStarts, len(r.holders))
		for ; next < limit; next++ {
			h := r.holders[next]
			r.running.Go(func() { r.keepKey(h, outcomes) })
		}
		select {
		case err := <-outcomes:
			if err != nil {
				return holding, err
			}
			holding++
		case <-progress.C:
			if r.cfg.Connecting != nil {
				r.cfg.Connecting(holding, len(r.holders))
			}
		case <-ctx.Done():
			return holding, context.Cause(ctx)
		}
	}
	return holding, nil
}

// explainStart adds the setting that probably caused a failed start.
func explainStart(err error, holding, all int) error {
	switch {
	case errors.Is(err, client.ErrNoExtensions):
		return fmt.Errorf("%w; set it on the server, such as MAX_HOLD=24h", client.ErrNoExtensions)
	case errors.Is(err, client.ErrDenied):
		return fmt.Errorf("%w; a user of ACCESS_FILE needs one of its prefixes as --key-prefix", err)
	case errors.Is(err, client.ErrBusy):
		return fmt.Errorf("%w; %s", err, keysAdvice(all))
	case 0 < holding && holding < all:
		return fmt.Errorf("only %d of %d clients were served, so check MAX_CONNECTIONS and the firewall's limit per address: %w", holding, all, err)
	}
	return err
}

func keysAdvice(clients int) string {
	return fmt.Sprintf("the test needs up to %d keys, so check MAX_KEYS and the prefix's quota", 2*clients)
}

// Stop ends the rehearsal, releases the keys, and returns the result. Call it once.
func (r *Rehearsal) Stop() *Result {
	r.awaitLastProbes()
	timeout := releaseTimeout
	r.endMeasurement()
	if !r.result.InService {
		timeout = 0 // closing the clients still gives their releases a second
	}
	r.shutDown(timeout)
	for _, o := range r.outages {
		r.result.Outages = append(r.result.Outages, o.Outage)
	}
	r.result.AdvisedLease = r.result.adviseLease()
	return &r.result
}

// awaitLastProbes sends one more probe, because the server may have failed just now, and waits briefly for all.
func (r *Rehearsal) awaitLastProbes() {
	r.mu.Lock()
	r.phase = finishing
	r.maybeProbe(r.holders[0], thenTryKey)
	r.mu.Unlock()
	deadline := time.Now().Add(r.probes.slowAfter + lastProbeGrace)
	for waiting := true; waiting && time.Now().Before(deadline); {
		time.Sleep(tick)
		r.mu.Lock()
		waiting = r.oldestProbe() != nil
		r.mu.Unlock()
	}
}

func (r *Rehearsal) endMeasurement() {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	r.inspect(now)
	r.phase = releasing
	r.result.Seconds = now.Sub(r.began).Seconds()
	r.result.Series = r.timeline.points
	r.result.Lag, r.result.LongestLag = r.lag.total.Seconds(), r.lag.longest.Seconds()
	r.result.InService = r.unserved() == 0
	if r.open != nil {
		r.closeOutage(now)
	}
}

// shutDown has the holders release their keys, and closes the clients when that is done or has timed out.
func (r *Rehearsal) shutDown(timeout time.Duration) {
	r.release()
	done := make(chan struct{})
	go func() {
		r.running.Wait()
		close(done)
	}()
	select {
	case <-done:
	case <-time.After(timeout):
	}
	var closing sync.WaitGroup
	for _, h := range r.holders {
		closing.Go(func() { h.client.Close() })
	}
	closing.Wait()
	<-done
}

// sleep returns false if the holders were told to release their keys.
func (r *Rehearsal) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-r.ctx.Done():
	}
	return r.ctx.Err() == nil
}
