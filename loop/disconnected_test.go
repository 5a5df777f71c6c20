package loop

import (
	"testing"
	"time"

	"ticketing.example/auth"
	"ticketing.example/codec"
	"ticketing.example/internal/replica"
)

// departure is a server on which clients take keys and leave, and an observer inspects those keys.
type departure struct {
	*testing.T
	srv      *Server
	observer *testClient
}

// leave ends a connection by calling how, and returns once the server has removed it.
func (d *departure) leave(how func()) {
	d.Helper()
	before := d.openSessions()
	how()
	awaitTrue(d, "the connection is removed", func() bool { return d.openSessions() < before })
}

func (d *departure) openSessions() (n int) {
	for _, l := range d.srv.loops {
		n += runOnLoop(l, func() int { return l.sessions })
	}
	return n
}

func (d *departure) close(p *testClient) { d.leave(func() { p.Close() }) }

// evict closes the newest connection as an operator does.
func (d *departure) evict() {
	d.leave(func() {
		d.srv.connections.mu.Lock()
		number := d.srv.connections.last
		d.srv.connections.mu.Unlock()
		if found, err := d.srv.EndConnection(d.Context(), number); !found {
			d.Fatalf("connection %d was not found: %v", number, err)
		}
	})
}

// holder connects a client that is named like its keys, and acquires them.
func (d *departure) holder(keys string, limit uint16) (p *testClient, token uint64) {
	p = dialLevel2(d, d.srv, keys)
	return p, p.exchange(acquireFrame(1, 0, limit, keys), codec.OpGranted)
}

func (d *departure) want(when, key string, disconnected bool) {
	d.Helper()
	if got := d.observer.inspect(key); got.Holders != 1 || got.Disconnected != disconnected {
		d.Errorf("%s: the inspection is %+v, want 1 holder and Disconnected %v", when, got, disconnected)
	}
}

func newDeparture(t *testing.T, srv *Server) *departure {
	return &departure{t, srv, dialLevel2(t, srv, "observer")}
}

func TestInspectShowsDisconnectedHolder(t *testing.T) {
	forEachServerMode(t, func(t *testing.T, srv *Server) {
		d := newDeparture(t, srv)
		p, _ := d.holder("k", 1)
		d.want("while connected", "k", false)
		d.close(p)
		dialLevel2(t, srv, "takes the slot")
		d.want("after a FIN", "k", true)

		p = dialLevel2With(t, srv, "k", secondHello{generation: 2})
		d.want("after a reconnect", "k", false)
		d.evict()
		d.want("after the server has closed the new connection", "k", false)
		p.Close()

		p = dialLevel2With(t, srv, "k", secondHello{generation: 3})
		sibling := dialLevel2With(t, srv, "k", secondHello{channel: 1, generation: 1})
		d.close(p)
		d.want("with another connection open", "k", false)
		d.leave(sibling.reset)
		d.want("after an RST on the last connection", "k", true)

		set, keys := keySetAcrossLoops(srv)
		p, _ = d.holder(set, 1)
		d.close(p)
		for _, key := range keys {
			d.want("in a set", key, true)
		}
	})
}

func TestInspectRaisesNoFalseAlarm(t *testing.T) {
	forEachServerMode(t, func(t *testing.T, srv *Server) {
		d := newDeparture(t, srv)
		d.holder("evicted", 1)
		d.evict()
		d.want("closed by the server", "evicted", false)

		p, _ := d.holder("refused", 1)
		p.send([]byte("?\n"))
		p.wantErrorAndEOF("bad_op")
		d.close(p)
		d.want("closed after the server's last frame", "refused", false)

		set, keys := keySetAcrossLoops(srv)
		p, token := d.holder(set, 1)
		p.exchange(codec.AppendExtendWith(nil, token, 60, 1, true, set), codec.OpExtended)
		d.close(p)
		for _, key := range keys {
			d.want("kept", key, false)
		}

		for key, limit := range map[string]uint16{"semaphore": 2, "reader": codec.LimitShared} {
			p, _ = d.holder(key, limit)
			d.close(p)
			d.want("shared", key, false)
		}

		p = dial(t, srv)
		p.mustAcquire(0, 30, "plain")
		d.close(p)
		d.want("without a hello", "plain", false)

		d.holdThroughGateway("http")
		d.want("through the HTTP API", "http", false)
	})
}

// holdThroughGateway acquires key on a connection like that of the HTTP API, and closes it.
func (d *departure) holdThroughGateway(key string) {
	conn, err := d.srv.Dial()
	if err == nil {
		err = auth.Login(conn, nil)
	}
	if err != nil {
		d.Fatal(err)
	}
	p := &testClient{t: d, Conn: conn, r: newReplyReader(conn), sentHello: true}
	p.exchange(codec.AppendHello(nil, clientID(key), key), codec.OpWelcome)
	p.mustAcquire(0, 30, key)
	d.close(p)
}

// A job that is done sends no keep if MAX_HOLD does not allow it.
func TestInspectShowsDisconnectionOnlyIfKeepIsPossible(t *testing.T) {
	const lease = 30 * time.Second
	for name, c := range map[string]struct {
		maxHold, passed time.Duration
		want            bool
	}{
		"MAX_HOLD is 0":               {0, 0, false},
		"MAX_HOLD is below the lease": {lease - time.Second, 0, false},
		"MAX_HOLD is the lease":       {lease, 0, true},
		"the last second of MAX_HOLD": {lease, lease - time.Second, false},
	} {
		t.Run(name, func(t *testing.T) {
			d := newDeparture(t, startServer(t, func(cfg *Config) { cfg.MaxHold = c.maxHold }))
			p := dialLevel2(t, d.srv, "job")
			p.mustAcquire(0, uint8(lease/time.Second), "k")
			d.close(p)
			advanceClock(d.srv, c.passed)
			if got := d.observer.inspect("k"); got.Disconnected != c.want {
				t.Errorf("the inspection is %+v, want Disconnected %v", got, c.want)
			}
		})
	}
}

// What a node remembers of a client says nothing about a grant of another leader.
func TestInspectShowsNoDisconnectionAfterFailover(t *testing.T) {
	srv, log := startLeader(t, 2, allowExtensions)
	log.confirmFromNowOn()
	d := newDeparture(t, srv)
	p, token := d.holder("k", 1)
	d.close(p)
	d.want("before the failover", "k", true)
	d.close(d.observer)

	srv.Depose(1, log.withPendingDropped(""))
	id := clientID("k")
	mustLead(t, srv, 2, token, replica.Held{Key: "k", Token: token, Lease: time.Minute, Terms: replica.Terms{Client: replica.Client(id[:])}})
	newDeparture(t, srv).want("after the failover", "k", false)
}
