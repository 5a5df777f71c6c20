package chaos

import (
	"context"
	"fmt"
	"time"

	"ticketing.example/codec"
	"ticketing.example/internal/test/chaos/history"
)

// deafLeader tests what a deposed leader says of a request in doubt. It drops the other nodes' packets to the
// leader, and acquires a key there. The others receive the grant and can commit it, so the old leader must not
// report it as not executed. Under load, TCP often stops sending before that grant, because nothing is acknowledged.
func deafLeader(ctx context.Context, n *nemesis) (string, func() error, error) {
	old := n.leader()
	if old == nil {
		return "no leader is known", nil, nil
	}
	caller, err := connect(ctx, old)
	if err != nil {
		return err.Error(), nil, nil // the node is not running
	}
	defer caller.conn.Close()
	var rules []rule
	for _, m := range n.others(old) {
		rules = append(rules, rule{m.Host, old.Host, dropAll})
	}
	heal, err := n.cluster.net.add(rules...)
	if err != nil {
		return "", nil, err
	}
	key := fmt.Sprint("doubt", n.drawn)
	caller.conn.SetDeadline(time.Now().Add(recoveryTimeout))
	caller.conn.Write(codec.AppendAcquire(nil, 2, 0, 250, []byte(key)))
	reply, err := caller.read()
	notExecuted := reply.Op == codec.OpMoved || string(reply.Text) == "no_leader"
	if err != nil || !notExecuted {
		return old.Name + " does not deny an acquire", heal, nil
	}
	if next := n.successor(ctx, old); next != nil && isHeldAt(ctx, next, key) {
		n.found = append(n.found, history.Violation{Check: "doubt", What: fmt.Sprintf(
			"%s answered the only acquire of %q with %c%s, but that key is held at %s", old.Name, key, reply.Op, reply.Text, next.Name)})
	}
	return old.Name + " reports an acquire as not executed", heal, nil
}

// isHeldAt reports whether the node refuses a key because it has a holder.
func isHeldAt(ctx context.Context, at *node, key string) bool {
	reply, err := acquireAt(ctx, at, key)
	return err == nil && reply.Op == codec.OpTimeout
}
