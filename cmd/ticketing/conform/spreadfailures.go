package conform

import (
	"context"
	"fmt"
	"slices"
	"time"

	"ticketing.example/client"
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// briefLease is for cases that last several leases.
const briefLease seconds = 2

// twoShards is a list with fewer keys than workers, and twoShardsGroup its group's key.
var twoShards = shards[:2]

const twoShardsGroup = "s/0/workers-83066467"

// loneKey is the only key of a list, and loneGroup its group's key.
const (
	loneKey   = "alone"
	loneGroup = "alone/workers-facf8b54"
)

// failingWorkerCases test that workers which fail or crash leave no sound key without work.
var failingWorkerCases = []Case{
	{
		Name: "a worker whose steps each fail after more than a lease leaves its keys to the others",
		Rule: "client-rules.md §14.9",
		Why:  "Behind a pool that cannot connect, with a timeout of 30 s, its share would stall for ever.",
		run: func(r *run) {
			const failsAfter = briefLease + 0.1
			g := r.newGroup()
			w, p := g.startWorker(briefLease), g.startPeer(shards, 30)
			w.failSlowlyOn(failsAfter, shards...)
			w.awaitLog(logLeaving, shardsGroup)
			g.awaitLeading(p, shards)
			left := g.awaitNth(codec.OpRelease, shardsGroup, 1)
			back := g.awaitNth(codec.OpAcquire, shardsGroup, 3) // the peer has joined too
			if took := back.At.Sub(left.At); took < briefLease.duration()*7/4 {
				r.failSlow("the absence has lasted %v, want twice the last failure's %v", took, failsAfter.duration())
			}
		},
	},
	{
		Name: "beside a live worker, a new one asks for a seat before it counts its group",
		Rule: "client-rules.md §14.4",
		Why:  "Each life of a worker that crashes at its start would add a member whose share no sound worker takes.",
		run: func(r *run) {
			for _, hasDeadSeat := range []bool{false, true} {
				g, seats := r.newGroup(), seatKeys(shardsGroup, 2)
				g.server.Hold(seats[0], time.Hour)
				if hasDeadSeat {
					g.server.HoldDisconnected(seats[1], time.Hour)
					seats = seatKeys(shardsGroup, 3)
				}
				g.addIdleMembers(shardsGroup, len(seats)-1)
				g.denyInspectsAfterJoin()
				g.startWorker(briefLease)
				next := seats[len(seats)-1]
				r.until("the worker holds "+next, func() bool { return g.server.Held(next) != 0 })
			}
		},
	},
	{
		Name: "workers that have left because of one key take the seat of another, whose owner has stopped",
		Rule: "client-rules.md §14.9",
		Why:  "They would take and leave the broken key's seat in turn, and the sound key would have no owner.",
		run: func(r *run) {
			g, seats := r.newGroup(), seatKeys(twoShardsGroup, 3)
			broken, sound := twoShards[0], twoShards[1]
			ownerSlot := g.addIdleMembers(twoShardsGroup, 1)[0]
			// Both workers find only the first seat free, so they fail, leave and join again together.
			g.answerWith(func(f scripted.Frame) scripted.Order {
				switch {
				case f.Op == codec.OpInspect && f.Key == seats[0]:
					return inspection(f, codec.Inspection{})
				case f.Op == codec.OpInspect && slices.Contains(seats, f.Key):
					return inspection(f, codec.Inspection{Holders: 1})
				}
				return scripted.Honest()
			})
			for range 2 {
				r.startSpread(request{Keys: twoShards, Name: g.nextName("worker")}, briefLease).failOn(broken)
			}
			g.awaitNth(codec.OpRelease, twoShardsGroup, 2)
			r.check(ownerSlot.Release(context.Background()))
			g.answerHonestly()
			r.untilWithin(restTimeout, "a worker holds "+sound, func() bool { return g.server.Held(sound) != 0 })
		},
	},
	{
		Name: "a worker whose steps have failed for a lease leaves at once when a key of another failing worker fails too",
		Rule: "client-rules.md §14.9",
		Why:  "Failing workers would pass keys to each other, and keep each for another lease.",
		run: func(r *run) {
			const lease = 4
			g, late := r.newGroup(), shards[2]
			g.addIdleMembers(shardsGroup, 1)
			g.server.Hold(seatKeys(shardsGroup, 2)[1], time.Hour)
			other, err := g.newClient("other", g.server.DialContext).Acquire(context.Background(), late, 0, client.Lease(codec.MaxLease*time.Second))
			r.check(err)
			w := g.startWorker(lease)
			w.failOn(shards...)
			g.awaitFrames(codec.OpAcquire, shards[0], lease+1) // it rests for a second after each failure
			r.check(other.Release(context.Background()))
			w.awaitLog(logLeaving, shardsGroup)
			if tries := g.server.Granted(late) - 1; tries >= lease {
				r.failSlow("the worker has tried %s %d times before it has left, want fewer than %d", late, tries, lease)
			}
		},
	},
	{
		Name: "a failing worker stays out longer each time, but only for a lease if its group is empty",
		Rule: "client-rules.md §14.9",
		Why:  "Its share would stall in each lease, or sound keys would wait for the end of a long absence.",
		run: func(r *run) {
			g := r.newGroup()
			g.addIdleMembers(shardsGroup, 1)
			g.startWorker(briefLease).failOn(shards...)
			r.startSpread(request{Keys: []string{loneKey}}, briefLease).failOn(loneKey)
			limit := briefLease.duration() * 7 / 4
			if took := g.secondAbsence(loneGroup); took > limit {
				r.failSlow("the second absence from an empty group has lasted %v, want %v", took, briefLease.duration())
			}
			if took := g.secondAbsence(shardsGroup); took < limit {
				r.failSlow("the second absence has lasted %v, want %v", took, 2*briefLease.duration())
			}
		},
	},
	{
		Name: "a worker that joins again does not prefer its last seat",
		Rule: "client-rules.md §14.7",
		Why:  "Workers that leave and join together would keep their shares, so a sound key would stay with a failing worker.",
		run: func(r *run) {
			// A random seat is the last one in 1 of 100 tries. The worker then leaves again, and has another try.
			g, seats := r.newGroup(), seatKeys(shardsGroup, 100)
			otherSeats := seats[1:]
			g.addIdleMembers(shardsGroup, len(otherSeats))
			g.showHeldUntilLeave(otherSeats)
			g.startWorker(briefLease).failOn(shards...)
			g.awaitNth(codec.OpRelease, shardsGroup, 1)
			isHeld := func(seat string) bool { return g.server.Held(seat) != 0 }
			r.untilWithin(restTimeout, "the worker holds another seat than "+seats[0], func() bool {
				return slices.ContainsFunc(otherSeats, isHeld)
			})
		},
	},
	{
		Name: "a worker that joins again keeps its seat until its keys have failed again",
		Rule: "client-rules.md §14.9",
		Why:  "Workers would take and leave a broken key's seat in turn, while sound keys have no owner.",
		run: func(r *run) {
			g, seat := r.newGroup(), seatKeys(loneGroup, 1)[0]
			r.startSpread(request{Keys: []string{loneKey}}, briefLease).failOn(loneKey)
			g.awaitNth(codec.OpRelease, loneGroup, 1)
			g.denyKeys(seat) // its key fails after it has joined, but before it has a seat
			g.awaitNth(codec.OpAcquire, loneGroup, 2)
			g.awaitFrames(codec.OpAcquire, loneKey, 2)
			g.denyKeys(seat, loneKey)
			g.awaitFrames(codec.OpAcquire, loneKey, 1) // no further step can fail
			g.denyKeys(loneKey)
			r.untilWithin(restTimeout, "the worker holds "+seat, func() bool { return g.server.Held(seat) != 0 })
			g.awaitFrames(codec.OpInspect, loneGroup, 2)
			if leaves := g.server.count(codec.OpRelease, loneGroup); leaves != 1 {
				r.failSlow("the worker has left %d times, want once", leaves)
			}
		},
	},
	{
		Name: "a worker does not leave for failures that have ended more than a lease ago",
		Rule: "client-rules.md §14.9",
		Why:  "An endless step clears no failure. Its worker would leave hours later, when its share shrinks to that key.",
		run: func(r *run) {
			const overALease = int(briefLease) + 2 // tries or polls, which are a second apart
			g, failed := r.newGroup(), twoShards[0]
			g.server.Hold(twoShards[1], time.Hour) // so no step is sound
			r.startSpread(request{Keys: twoShards}, briefLease).failOn(failed)
			g.awaitNth(codec.OpRelease, failed, 1)
			g.awaitFrames(codec.OpRelease, failed, overALease-1)
			g.denyKeys(failed) // no further step can fail
			g.awaitFrames(codec.OpInspect, twoShardsGroup, overALease)
			g.addIdleMembers(twoShardsGroup, 1)
			g.awaitFrames(codec.OpInspect, twoShardsGroup, 3)
			if leaves := g.server.count(codec.OpRelease, twoShardsGroup); leaves != 0 {
				r.failSlow("the worker has left %d times, want never", leaves)
			}
		},
	},
}

// denyKeys denies the acquires and inspects of exactly these keys.
func (g *group) denyKeys(keys ...string) {
	g.answerWith(func(f scripted.Frame) scripted.Order {
		if (f.Op == codec.OpAcquire || f.Op == codec.OpInspect) && slices.Contains(keys, f.Key) {
			return denied
		}
		return scripted.Honest()
	})
}

// showHeldUntilLeave answers that these seats have a holder, until a worker leaves the group.
func (g *group) showHeldUntilLeave(seats []string) {
	hasLeft := false
	g.answerWith(func(f scripted.Frame) scripted.Order {
		if f.Op == codec.OpRelease && f.Key == shardsGroup {
			hasLeft = true
		}
		if f.Op == codec.OpInspect && !hasLeft && slices.Contains(seats, f.Key) {
			return inspection(f, codec.Inspection{Holders: 1})
		}
		return scripted.Honest()
	})
}

// denyInspectsAfterJoin lets the next worker learn nothing once it has asked to join, as if it had crashed then.
func (g *group) denyInspectsAfterJoin() {
	hasJoined := false
	g.answerWith(func(f scripted.Frame) scripted.Order {
		if f.Op == codec.OpAcquire && f.Key == shardsGroup {
			hasJoined = true
		}
		if f.Op == codec.OpInspect && hasJoined {
			return denied
		}
		return scripted.Honest()
	})
}

// secondAbsence waits until a group's only worker has left and joined again twice. It returns the time between the last two.
func (g *group) secondAbsence(groupKey string) time.Duration {
	left := g.awaitNth(codec.OpRelease, groupKey, 2)
	return g.awaitNth(codec.OpAcquire, groupKey, 3).At.Sub(left.At)
}

// awaitNth returns the nth request of this kind, apart from those of idle members.
func (g *group) awaitNth(op codec.Op, key string, n int) (found scripted.Frame) {
	isOther := func(f scripted.Frame) bool { return f.Op != op || f.Key != key || f.Name == idleName }
	g.r.eventually(func() error {
		frames := slices.DeleteFunc(g.server.Frames(), isOther)
		if len(frames) < n {
			return fmt.Errorf("%d requests %c for %s have arrived, want %d", len(frames), rune(op), key, n)
		}
		found = frames[n-1]
		return nil
	})
	return found
}
