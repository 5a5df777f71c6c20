package cluster

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"ticketing.example/cluster/state"
	"ticketing.example/internal/replica"
)

// tunnelRig is a node with a secret, whose server echoes. The test plays the members 2 and 3.
type tunnelRig struct {
	*Node
	t    *testing.T
	addr string
}

func newTunnelRig(t *testing.T) *tunnelRig {
	n := newSteppedNode(t, func(c *Config) { c.Auth = true })
	n.mustBootstrap(t, state.Member{Name: "n2", ID: 2}, state.Member{Name: "n3", ID: 3})
	n.AcceptTunnels(func() (net.Conn, error) {
		near, far := net.Pipe()
		go io.Copy(far, far)
		return near, nil
	})
	port := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		r.Header.Set("Ticketing-From", "2")
		n.handleTunnel(w, r)
	}))
	t.Cleanup(port.Close)
	return &tunnelRig{n, t, port.Listener.Addr().String()}
}

func (r *tunnelRig) report(member uint64, s replica.Settings) {
	r.noteTraits(&hello{ID: member, Settings: &s})
}

// open returns a tunnel from member 2, or nil if it is not admitted.
func (r *tunnelRig) open() net.Conn {
	conn, err := r.links.upgrade(r.t.Context(), tunnelPath, r.id, r.addr)
	if err != nil {
		return nil
	}
	r.t.Cleanup(func() { conn.Close() })
	return conn
}

func echoes(tunnel net.Conn) bool {
	if tunnel == nil {
		return false
	}
	tunnel.Write([]byte{1})
	_, err := tunnel.Read(make([]byte, 1))
	return err == nil
}

func TestTunnelsOfAMemberWithWeakerSettings(t *testing.T) {
	secret, users := replica.Settings{Auth: true}, replica.Settings{Auth: true, Access: "rules"}
	for name, c := range map[string]struct {
		access        string
		member, third replica.Settings
		serves        bool
	}{
		"the same settings":               {"", secret, secret, true},
		"no secret":                       {"", replica.Settings{}, secret, false},
		"only the leader has a secret":    {"", replica.Settings{}, replica.Settings{}, false},
		"no ACCESS_FILE":                  {"rules", secret, users, false},
		"only the leader has ACCESS_FILE": {"rules", secret, secret, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := newTunnelRig(t)
			r.CompareAccess(c.access)
			r.report(3, c.third)
			r.report(2, *r.settings())
			earlier := r.open()
			if !echoes(earlier) {
				t.Fatal("a member with the same settings is refused")
			}
			r.report(2, c.member)
			if got := echoes(earlier); got != c.serves {
				t.Errorf("an open tunnel serves: %v", got)
			}
			if got := r.open() != nil; got != c.serves {
				t.Errorf("a new tunnel is admitted: %v", got)
			}
		})
	}
}

func TestTunnelWaitsForTheFirstHello(t *testing.T) {
	for _, hasSecret := range []bool{true, false} {
		r := newTunnelRig(t)
		time.AfterFunc(100*time.Millisecond, func() { r.report(2, replica.Settings{Auth: hasSecret}) })
		if got := echoes(r.open()); got != hasSecret {
			t.Errorf("the member has the secret: %v, and is served: %v", hasSecret, got)
		}
	}
}

func TestMemberWithWeakerSettingsOpensNoTunnel(t *testing.T) {
	r := newTunnelRig(t)
	r.report(2, replica.Settings{Auth: true, Access: "rules"})
	if _, err := r.DialLeader(t.Context()); err == nil || !strings.Contains(err.Error(), "ACCESS_FILE") {
		t.Errorf("got %v, want a refusal that names the setting", err)
	}
}
