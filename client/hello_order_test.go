package client

import (
	"testing"

	"ticketing.example/codec"
)

// To release 0.1.0 the hellos are releases of two keys, which it answers in any order.
func TestClient_7_TheSecondHelloIsRefusedFirst(t *testing.T) {
	s := &session{c: &Client{}}
	for _, token := range []uint64{codec.Hello2Token, codec.HelloToken} {
		s.matchHello(&codec.Reply{Op: 'N', Token: token}, 0, &inbox{})
	}
	if level := s.level.Load(); level != level0 {
		t.Errorf("level %d, want %d", level, level0)
	}
}
