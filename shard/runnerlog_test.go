package shard

// This file lets the runner (runner_test.go) play the cluster around a shard with a journal: it collects the shard's
// records, commits them later, and fails over to what is committed.

import (
	"maps"
	"math"

	"ticketing.example/internal/replica"
	"ticketing.example/lease"
)

// clusterLog stands for the replicated log.
type clusterLog struct {
	decided     follower // has applied all of the shard's records
	committed   follower // has applied only the committed ones
	uncommitted []byte   // the other records, in order
	grants      uint64   // the number of grants that the shard has recorded
	confirmed   uint64   // the number of those that are committed, or lost in a failover
}

func newClusterLog(lastToken uint64) *clusterLog {
	return &clusterLog{
		decided:   follower{lastToken: lastToken, holds: map[string]replica.Held{}},
		committed: follower{lastToken: lastToken, holds: map[string]replica.Held{}},
	}
}

// follower is what another node learns from a shard's records.
type follower struct {
	lastToken uint64
	holds     map[string]replica.Held // by key
}

// apply checks that each record is consistent with the earlier ones, and applies it. It returns the number of grants.
func (n *follower) apply(f failer, records []byte) (grants uint64) {
	f.Helper()
	for len(records) > 0 {
		r, size, ok := replica.ParseRecord(records)
		if !ok {
			f.Fatalf("the records continue with %q, want a whole record", records)
		}
		records = records[size:]
		key := string(r.Key)
		hold, isHeld := n.holds[key]
		if r.Kind != replica.RecordGrant && r.Token != hold.Token {
			f.Fatalf("record %q of %.4s has token %d, want the holder's, %d", r.Kind, key, r.Token, hold.Token)
		}
		switch r.Kind {
		case replica.RecordGrant:
			if isHeld {
				f.Fatalf("a record grants %.4s to token %d, want the release or expiry of token %d first", key, r.Token, hold.Token)
			}
			wantAtLeast(f, "the token of a recorded grant", r.Token, n.lastToken+1)
			n.lastToken = r.Token
			n.holds[key] = replica.Held{Key: key, Token: r.Token, Lease: lease.Seconds(r.Lease)}
			grants++
		case replica.RecordExtend:
			hold.Lease = lease.Seconds(r.Lease)
			n.holds[key] = hold
		default: // a release or an expiry
			delete(n.holds, key)
		}
	}
	return grants
}

// replayRecords moves the last command's records to the log, and checks that the log has exactly the shard's holds.
func (r *runner) replayRecords() {
	r.Helper()
	s, log := r.shard, r.log
	records := s.Records()
	log.uncommitted = append(log.uncommitted, records...)
	log.grants += log.decided.apply(r, records)
	clear(records) // the shard must not need them any more
	s.TakeRecords(nil)
	wantEqual(r, "Grants()", s.Grants(), log.grants)

	holds := map[string]replica.Held{}
	s.entries.Live(0, math.MaxInt, func(i uint32) {
		e := s.entries.At(i)
		if e.kind == vacant {
			return
		}
		key := string(s.keys.keyOf(e))
		hold := replica.Held{Key: key, Token: e.token, Lease: lease.Seconds(e.leaseSeconds)}
		if e.flags&extended != 0 {
			// An entry does not store the length of an extension, so there is nothing to compare here.
			// runner.extend checks that length in the record.
			hold.Lease = log.decided.holds[key].Lease
		}
		holds[key] = hold
	})
	if !maps.Equal(log.decided.holds, holds) {
		r.Fatalf("the records describe the holds %+v, want the shard's, %+v", log.decided.holds, holds)
	}
}

// unconfirmed returns the number of grants that await their commit.
func (r *runner) unconfirmed() int { return int(r.shard.Grants() - r.log.confirmed) }

// confirm commits the next n grants and all records before the grant that follows them, and tells the shard.
func (r *runner) confirm(n int) {
	r.Helper()
	log := r.log
	for grantsLeft := n; len(log.uncommitted) > 0; {
		record, size, _ := replica.ParseRecord(log.uncommitted)
		if record.Kind == replica.RecordGrant {
			if grantsLeft == 0 {
				break
			}
			grantsLeft--
		}
		log.committed.apply(r, log.uncommitted[:size])
		log.uncommitted = log.uncommitted[size:]
	}
	log.confirmed += uint64(n)
	r.shard.Confirm(r.now, log.confirmed)
	r.tracef("confirm %d grants, up to number %d", n, log.confirmed)
	r.model.confirm(r.now, n, r.takeEffects())
	r.check()
}

// failOver makes the shard lose leadership and regain it. Only the committed holds survive.
func (r *runner) failOver() {
	r.Helper()
	s, log := r.shard, r.log
	r.model.abandon(log.decided.holds)
	s.Abandon(r.now)
	r.tracef("abandon")
	wantEqual(r, "the number of events after Abandon", len(s.Events()), 0)
	wantEqual(r, "the size of the records after Abandon", len(s.Records()), 0)
	wantEqual(r, "Keys() after Abandon", s.Keys(), 0)
	wantEqual(r, "Waiters() after Abandon", s.Waiters(), 0)
	checkEmpty(r, s)

	log.decided = follower{lastToken: log.committed.lastToken, holds: maps.Clone(log.committed.holds)}
	log.uncommitted = nil
	log.confirmed = log.grants
	s.budgets.Tokens.Reset(log.committed.lastToken)
	r.model.lastToken = log.committed.lastToken
	for _, k := range testKeys {
		if h, ok := log.committed.holds[k.key]; ok {
			s.restoreKey(r.now, []byte(h.Key), k.hash, h.Token, h.Lease, noneElapsed)
			r.tracef("load %.4s, token %d, lease %v", h.Key, h.Token, h.Lease)
			r.model.load(r.now, h)
		}
	}
	r.check()
}
