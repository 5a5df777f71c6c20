package main

import (
	"context"
	"fmt"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"ticketing.example/internal/test/servertest"
)

// leaseSeconds is that of a connection's lease, which outlives any measurement.
const leaseSeconds = 3600

// newEtcdLoad takes locks as etcd's package concurrency does, with less: one lease
// for a connection, a transaction that puts the key if it is not there, and a
// delete. There is no queue and no second key, so this is the least a lock costs.
// etcd's protocol is gRPC: its driver is its own client, with a goroutine for each
// slot, and the generator's CPU is not comparable.
func newEtcdLoad(p *process, connections, depth int) (*callLoad, error) {
	return newCallLoad(p, connections, depth, func(ctx context.Context) (pairFunc, error) {
		c, err := clientv3.New(clientv3.Config{Endpoints: []string{p.Client}, Logger: zap.NewNop(), DialTimeout: 5 * time.Second})
		if err != nil {
			return nil, err
		}
		context.AfterFunc(ctx, func() { c.Close() })
		granting, done := context.WithTimeout(ctx, servertest.Patience)
		defer done()
		lease, err := c.Grant(granting, leaseSeconds)
		return func(key string, granted func()) error {
			got, err := c.Txn(ctx).If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
				Then(clientv3.OpPut(key, "", clientv3.WithLease(lease.ID))).Commit()
			granted()
			if err == nil && !got.Succeeded {
				err = fmt.Errorf("key %s is held", key)
			}
			if err == nil {
				_, err = c.Delete(ctx, key)
			}
			return err
		}, err
	})
}
