package client

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
)

// Close comes when the writer has taken an acquire and not sent it yet. It is not sent: its
// grant would lock the key for a lease.
func TestClient_4_CloseStopsAnAcquireThatIsAboutToBeSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := errors.New("refused")
		c, err := New(Config{Addrs: []string{"a:1"}, DialContext: func(context.Context, string, string) (net.Conn, error) { return nil, refused }})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		ended := make(chan error, 1)
		go func() {
			_, err := c.Acquire(t.Context(), "k", 0)
			ended <- err
		}()
		synctest.Wait()
		here, there := net.Pipe()
		defer there.Close()
		raw := &countedConn{Conn: here}
		s := newSession(c, "a:1", raw, raw)
		s.negotiated.Store(true)
		c.mu.Lock()
		c.all[s] = struct{}{}
		c.mu.Unlock()
		batch := c.take(s, nil)
		c.failAcquires()
		s.encode(nil, nil) // the hello
		frames, _ := s.encode(batch, nil)
		if len(batch) != 1 || len(frames) > 0 {
			t.Errorf("of %d calls, this was sent after Close: %q", len(batch), frames)
		}
		synctest.Wait()
		select {
		case err = <-ended:
			if !errors.Is(err, ErrClosed) || ClassOf(err) != ClassNotExecuted {
				t.Errorf("the error is %v", err)
			}
		default:
			t.Error("the call has not returned")
		}
	})
}
