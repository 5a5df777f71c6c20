package failover

import (
	"context"
	"math"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/internal/test/simnet"
)

const (
	serverAddr = "10.0.0.1:5225"
	clients    = 10
)

var serverHost, clientHost = netip.MustParseAddr("10.0.0.1"), netip.MustParseAddr("10.0.0.9")

// rig runs real clients against a scripted server, on a network in memory and in virtual time.
type rig struct {
	*testing.T
	net    *simnet.Network
	server *scripted.Server
	cfg    Config
}

func simulate(t *testing.T, scenario func(r *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{T: t, net: simnet.New(1), cfg: Config{Clients: clients, Lease: 30 * time.Second, Rate: 25}}
		r.cfg.Client = client.Config{Addrs: []string{serverAddr}, DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return r.net.Dial(ctx, "client", clientHost, addr)
		}}
		r.startServer()
		scenario(r)
	})
}

func (r *rig) startServer() {
	listener, err := r.net.Listen(serverAddr)
	if err != nil {
		r.Fatal(err)
	}
	r.server = scripted.New()
	r.Cleanup(r.server.Close)
	r.Cleanup(func() { listener.Close() })
	go r.server.Serve(listener)
}

// start returns when the renewals are spread.
func (r *rig) start() *Rehearsal {
	rehearsal, err := Start(r.Context(), r.cfg)
	if err != nil {
		r.Fatal(err)
	}
	time.Sleep(r.cfg.Lease/3 + time.Second)
	return rehearsal
}

// pause makes the server unreachable, and returns when the clients have recovered.
func (r *rig) pause(d time.Duration) {
	r.net.Unplug(serverHost, d)
	time.Sleep(d + r.cfg.Lease/2)
}

// stop checks the number of outages, and that the table has each of says. A text after "!" must be missing.
func (r *rig) stop(rehearsal *Rehearsal, outages int, says ...string) *Result {
	r.Helper()
	result := rehearsal.Stop()
	var table strings.Builder
	if err := result.WriteTable(&table); err != nil {
		r.Fatal(err)
	}
	r.Log(table.String())
	if len(result.Outages) != outages {
		r.Fatalf("%d outages, want %d", len(result.Outages), outages)
	}
	for _, want := range says {
		text, missing := strings.CutPrefix(want, "!")
		if strings.Contains(table.String(), text) == missing {
			r.Errorf("the table does not fit %q", want)
		}
	}
	return result
}

func (r *rig) near(what string, got, want, tolerance float64) {
	r.Helper()
	if math.Abs(got-want) > tolerance {
		r.Errorf("%s is %v, want %v ± %v", what, got, want, tolerance)
	}
}
