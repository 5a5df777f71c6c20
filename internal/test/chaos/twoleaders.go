package chaos

import (
	"context"
	"fmt"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/test/chaos/history"
)

// twoLeaders tests for stale reads. It partitions the leader from the other nodes, acquires a
// key at the new leader, and releases it at the old one, which may still believe that it leads.
// The old leader must not reply "not held". Without other load, only the confirmation of
// leadership before a read prevents that.
func twoLeaders(ctx context.Context, n *nemesis) (string, func() error, error) {
	old := n.leader()
	if old == nil {
		return "no leader is known", nil, nil
	}
	key := fmt.Sprint("twice", n.drawn)
	there, err := connect(ctx, old)
	if err != nil {
		return err.Error(), nil, nil // the node is not running
	}
	defer there.conn.Close()
	var rules []rule
	for _, m := range n.others(old) {
		rules = append(rules, both(old.Host, m.Host, dropAll)...)
	}
	heal, err := n.cluster.net.add(rules...)
	if err != nil {
		return "", nil, err
	}
	next := n.successor(ctx, old)
	if next == nil {
		return old.Name + " is alone, and no node follows it", heal, nil
	}
	token, err := grantedAt(ctx, next, key)
	if err != nil {
		return fmt.Sprintf("%s after %s: %v", next.Name, old.Name, err), heal, nil
	}
	there.conn.SetDeadline(time.Now().Add(noticeTimeout))
	asked := time.Now()
	there.conn.Write(codec.AppendRelease(nil, token, []byte(key)))
	reply, err := there.read()
	said := "nothing"
	if err == nil {
		said = string(rune(reply.Op)) + string(reply.Text)
	}
	if reply.Op == 'N' { // N: not held
		n.found = append(n.found, history.Violation{Check: "reads", What: fmt.Sprintf(
			"%s granted %q to token %d, and %s, which led before, said that this does not hold it", next.Name, key, token, old.Name)})
	}
	return fmt.Sprintf("%s after %s, which says %s after %v", next.Name, old.Name, said, time.Since(asked).Round(time.Millisecond)), heal, nil
}

// successor waits for a node other than old to serve as leader. It returns nil after recoveryTimeout.
func (n *nemesis) successor(ctx context.Context, old *node) *node {
	for from := time.Now(); time.Since(from) < recoveryTimeout && ctx.Err() == nil; {
		for _, m := range n.others(old) {
			if s, err := n.watch.get(ctx, m); err == nil && s.Serving {
				return m
			}
		}
		time.Sleep(time.Millisecond)
	}
	return nil
}

// grantedAt acquires a key at the given node and returns the token.
func grantedAt(ctx context.Context, at *node, key string) (uint64, error) {
	reply, err := acquireAt(ctx, at, key)
	if err == nil && reply.Op != 'A' { // A: granted
		err = fmt.Errorf("it says %c%s", reply.Op, reply.Text)
	}
	return reply.Token, err
}
