package chaos

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"time"

	"ticketing.example/client"
)

// callerFaults is what is done in a run with Config.Callers.
var callerFaults = []fault{
	{name: "late connections", single: true, wire: true, inject: lateConnections},
	{name: "callers leave", single: true, inject: callersLeave},
	{name: "slow syncs", single: true, inject: slowSyncs},
	{name: "crashes", single: true, inject: crashRepeatedly},
	{name: "restart", single: true, inject: restart},
	{name: "full disk", single: true, inject: fullDiskOrState},
	{name: "transfer", inject: transfer},
}

// lateConnections delays what half of the clients' connections send beyond all retry times.
func lateConnections(_ context.Context, n *nemesis) (string, func() error, error) {
	by := n.between(2*time.Second, 7*time.Second)
	count := n.load.lines.delay(by, func() bool { return n.random.IntN(2) == 0 })
	return fmt.Sprintf("%d by %v", count, by.Round(time.Millisecond)), func() error { return nil }, nil
}

// slowSyncs makes one node's syncs slower than a client's first retry.
func slowSyncs(ctx context.Context, n *nemesis) (string, func() error, error) {
	one, by := n.victim(), n.between(300*time.Millisecond, 1400*time.Millisecond)
	end, err := one.process.SlowDisk(by)
	n.sleep(ctx, 3*time.Second)
	return fmt.Sprintf("%v on %s", by.Round(time.Millisecond), one.Name), func() error { end(); return nil }, err
}

// crashRepeatedly kills a node, and again while holders come back.
func crashRepeatedly(ctx context.Context, n *nemesis) (string, func() error, error) {
	one, times := n.victim(), 1+n.random.IntN(3)
	for range times {
		if one.kill(); n.cluster.single {
			n.load.crashed.Store(int64(n.load.clock.now()))
		}
		if err := one.start(context.WithoutCancel(ctx)); err != nil {
			return "", nil, err
		}
		n.sleep(ctx, n.between(100*time.Millisecond, 2500*time.Millisecond))
	}
	return fmt.Sprintf("%s, %d times", one.Name, times), nil, nil
}

// fullDiskOrState fills a disk. A member of a cluster exits then, and a single node goes on.
func fullDiskOrState(ctx context.Context, n *nemesis) (string, func() error, error) {
	if !n.cluster.single {
		return fullDisk(ctx, n)
	}
	heal, err := n.any().fill()
	return "STATE_DIR", heal, err
}

// callersLeave has many callers ask for a held key and give up at once. None may stay queued.
func callersLeave(ctx context.Context, n *nemesis) (string, func() error, error) {
	ctx = context.WithoutCancel(ctx)
	key, clients := fmt.Sprint("awaited", n.drawn), n.load.clients
	t, err := clients[len(clients)-1].Acquire(ctx, key, 0, client.Lease(6*time.Second))
	if err == nil {
		err = t.Keep(ctx, 30*time.Minute)
	}
	if err != nil {
		return fmt.Sprint("no key to wait for: ", err), nil, nil
	}
	const callers = 400
	var all sync.WaitGroup
	for i := range callers {
		patience, node := n.between(0, 10*time.Millisecond), n.any()
		all.Go(func() {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			if time.AfterFunc(patience, cancel); i%2 == 0 {
				node.post(ctx, "acquire", newRequest(key, 1, 0, 3, 1200))
			} else {
				clients[i%len(clients)].Acquire(ctx, key, 0, client.Lease(3*time.Second), client.LongWait(20*time.Minute))
			}
		})
		time.Sleep(100 * time.Microsecond)
	}
	all.Wait()
	for end := time.Now().Add(n.within(recovery)); ; {
		time.Sleep(200 * time.Millisecond)
		r, err := exchange(ctx, http.MethodGet, n.victim().AdminAddr()+"/keys?key="+key, nil)
		if err == nil && len(r.Keys) == 1 && r.Keys[0].Waiters == 0 {
			break
		} else if time.Now().After(end) {
			n.problem("callers that have gone are still queued for %s: %+v, %v", key, r.Keys, err)
			break
		}
	}
	return fmt.Sprint(callers), nil, nil
}
