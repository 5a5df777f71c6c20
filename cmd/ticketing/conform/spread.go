package conform

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// The limits of a worker's list.
const (
	maxSpreadKeys = 1024
	maxFirstKey   = 106
)

// shareVector is the share of one seat in a row of "spreads" in clients/vectors.json.
type shareVector struct {
	keys    []string
	group   string
	n, seat int
	share   []string // sorted
}

var shareVectors = []shareVector{
	{[]string{"b", "a", "b", "B"}, "B/workers-dc09260a", 2, 0, []string{"B", "a"}},
	{[]string{"g", "f", "e", "d", "c", "b", "a"}, "a/workers-54ff557e", 8, 4, []string{"g"}},
	// UTF-16 puts U+1F600 before U+E000 and U+FF5E.
	{[]string{"\U0001F600", "\uff5e"}, "\uff5e/workers-bfcdfc9f", 2, 0, []string{"\uff5e"}},
	{
		[]string{"k/\U0001F600", "k/\uff5e", "k/z", "k/\ue000", "k/\u00e9", "k/\U00010000"},
		"k/z/workers-8c5cee42", 3, 2, []string{"k/\ue000", "k/\U0001F600"},
	},
	{numberedKeys("orders/", 30), "orders/0/workers-1dc66fb3", 7, 6, []string{"orders/21", "orders/6", "orders/7", "orders/9"}},
}

func numberedKeys(prefix string, n int) (keys []string) {
	for i := range n {
		keys = append(keys, prefix+strconv.Itoa(i))
	}
	return keys
}

// spreadCases test workers that divide a list of keys.
var spreadCases = []Case{
	{
		Name: "a worker finds its group by the hash of its keys, and leads the share of the free seat",
		Rule: "client-rules.md §14.2, §14.3",
		Why:  "Workers in other languages would not count it, or would deal other shares.",
		run: func(r *run) {
			g := r.newGroup()
			var workers []*spreadJob
			for _, v := range shareVectors {
				g.addIdleMembers(v.group, v.n-1)
				for _, seat := range slices.Delete(seatKeys(v.group, v.n), v.seat, v.seat+1) {
					g.server.Hold(seat, time.Hour)
				}
				workers = append(workers, r.startSpread(request{Keys: v.keys, Name: g.nextName("worker")}, 30))
			}
			for i, v := range shareVectors {
				r.awaitFirst(g.server, codec.OpInspect, v.group)
				g.awaitLeading(workers[i], v.share)
				g.awaitSteps(workers[i], v.share)
			}
		},
	},
	{
		Name: "a worker refuses a bad list, and the options that it cannot honour",
		Rule: "client-rules.md §14.1",
		Why:  "It would run without ever leading, or give a key two owners.",
		run: func(r *run) {
			g := r.newGroup()
			for _, refusal := range []struct {
				request
				message string
			}{
				{request{}, "1024"},
				{request{Keys: numberedKeys("s/", maxSpreadKeys+1)}, "1024"},
				{request{Keys: []string{"z", strings.Repeat("\u00e9", 64), "a" + strings.Repeat("\u00e9", maxFirstKey/2)}}, "106"},
				{request{Keys: []string{"a", "b c"}}, ""},
				{request{Keys: []string{"a", strings.Repeat("b", codec.MaxKey+1)}}, ""},
				{request{Keys: shards, Slots: new(1)}, "lots"},
				{request{Keys: shards, Limit: new(2)}, ""},
				{request{Keys: shards, Shared: true}, ""},
				{request{Keys: shards, Keep: 5}, ""},
				{request{Keys: shards, Wait: new(seconds(30))}, ""},
				{request{Keys: shards, Interval: new(seconds(-1))}, ""},
			} {
				w := r.startSpread(refusal.request, 30)
				w.want(notExecuted)
				w.wantMessage(refusal.message)
			}
			r.startSpread(request{Keys: shards}, codec.MaxLease+1).want(notExecuted)
			r.wantNothingSent(g.server)
		},
	},
	{
		Name: "one worker leads 1024 keys, of which the first has 106 bytes",
		Rule: "client-rules.md §14.1",
		Why:  "The first worker to start has all keys.",
		run: func(r *run) {
			g := r.newGroup()
			keys := append(numberedKeys("s/", maxSpreadKeys-2), strings.Repeat("z", codec.MaxKey), strings.Repeat("a", maxFirstKey))
			w := r.startSpread(request{Keys: append(keys, "s/0"), Interval: longInterval}, 120)
			g.awaitLeading(w, slices.Sorted(slices.Values(keys)))
			w.close()
		},
	},
	{
		Name: "workers divide the keys anew after a join and a stop, and move few",
		Rule: "client-rules.md §14.6 to §14.8",
		Why:  "One worker would do all the work.",
		run: func(r *run) {
			g := r.newGroup()
			first := g.startWorker(30)
			g.awaitRest(first)
			second := g.startPeer(shards, 30)
			two := g.awaitRest(first, second)
			third := g.startWorker(30)
			if moved := two.movedTo(g.awaitRest(first, second, third)); moved != 2 {
				r.fail("a third worker has moved %d of 6 keys, want 2", moved)
			}
			first.close()
			g.awaitRest(second, third) // the third takes the first's seat
		},
	},
	{
		Name: "a worker at rest sends one inspect per second",
		Rule: "client-rules.md §14.5, §14.6",
		Why:  "The load of a large group would grow with its square.",
		run: func(r *run) {
			g := r.newGroup()
			g.addIdleMembers(shardsGroup, 1)
			g.server.Hold(seatKeys(shardsGroup, 2)[1], time.Hour)
			g.awaitLeading(g.startWorker(30), shards[:3])
			g.awaitPolls(2) // by now, it holds its seat
			began, seen := time.Now(), len(g.server.Frames())
			g.awaitPolls(3)
			inspects := slices.DeleteFunc(g.server.Frames()[seen:], func(f scripted.Frame) bool { return f.Op != codec.OpInspect })
			took := time.Since(began)
			if most := int(took/time.Second) + 1; len(inspects) > most {
				r.failSlow("%d inspects have arrived in %v, want at most %d", len(inspects), took, most)
			}
			if took > 5*time.Second {
				r.failSlow("three counts have taken %v, want 3 s", took)
			}
		},
	},
	{
		Name: "a worker takes the seat and the keys of one that was killed",
		Rule: "client-rules.md §14.7",
		Why:  "Those keys would have no owner.",
		run: func(r *run) {
			g := r.newGroup()
			victim := g.startPeer(shards, shortLease)
			g.awaitRest(victim)
			w := g.startWorker(30)
			g.awaitRest(victim, w)
			victim.kill()
			g.awaitRest(w)
		},
	},
	{
		Name: "a worker that was frozen for longer than its lease gets a share again",
		Rule: "client-rules.md §14.7",
		Why:  "It would wait for its old seat for ever.",
		run: func(r *run) {
			g := r.newGroup()
			w := g.startWorker(shortLease)
			g.awaitRest(w)
			p := g.startPeer(shards, 30)
			g.awaitRest(w, p)
			r.suspend()
			defer r.signal(syscall.SIGCONT)
			g.awaitRest(p)
			r.signal(syscall.SIGCONT)
			g.awaitRest(w, p)
		},
	},
	{
		Name: "a new worker waits while a dead one has a seat beside a live one, for a lease at most",
		Rule: "client-rules.md §14.4",
		Why:  "A worker that crashes again and again would lock another share in each life.",
		run: func(r *run) {
			const forever = time.Hour
			for _, c := range []struct {
				isOtherDead bool
				deadFor     time.Duration
				lease       seconds
				wait        time.Duration
			}{
				{deadFor: 2 * time.Second, lease: 250, wait: 2 * time.Second},
				{deadFor: forever, lease: 2, wait: 2 * time.Second},
				{isOtherDead: true, deadFor: forever, lease: 250},
			} {
				g, seats := r.newGroup(), seatKeys(shardsGroup, 2)
				g.addIdleMembers(shardsGroup, 2)
				g.server.Hold(seats[0], forever)
				if c.isOtherDead {
					g.server.HoldDisconnected(seats[0], forever)
				}
				began := time.Now()
				g.server.HoldDisconnected(seats[1], c.deadFor)
				g.startWorker(c.lease)
				r.untilWithin(restTimeout, "the worker joins", func() bool { return g.server.Granted(shardsGroup) > 2 })
				if took := time.Since(began); took < c.wait-timerSlack {
					r.fail("the worker has joined after %v, want %v or more", took, c.wait)
				}
			}
		},
	},
	{
		Name: "no key moves at MAX_HOLD, and the end of a seat's or a member's term is not logged as a loss",
		Rule: "client-rules.md §14.7, §14.11",
		Why:  "Each day, the workers would swap keys, and report a fault.",
		run: func(r *run) {
			g := r.newGroup(func(s *server) { s.MaxHold(5 * time.Second) })
			first, second := g.startWorker(shortLease), g.startWorker(shortLease)
			g.wantNoMove(func() {
				g.awaitFrames(codec.OpAcquire, seatKeys(shardsGroup, 1)[0], 2)
				g.awaitPolls(4)
			}, first, second)
			if message := second.log(logLoss, shardsGroup); message != "" {
				r.fail("the log has %q, want no loss of the group's key or a seat", message)
			}
		},
	},
	{
		Name: "no key moves after one low count, failed inspects, the pause after a crash, or a lost connection",
		Rule: "client-rules.md §14.5, §14.6",
		Why:  "A restart of the server would stop the work of sound workers.",
		run: func(r *run) {
			g := r.newGroup()
			w := g.startWorker(30)
			g.awaitRest(w) // so it has seat 0, to which a count of 1 would deal all keys
			p := g.startPeer(shards, 30)
			// answerCounts scripts the answers to the driver's next counts.
			answerCounts := func(n int, answer func(scripted.Frame) scripted.Order) {
				answered := make(chan struct{}, n)
				g.answerWith(func(f scripted.Frame) scripted.Order {
					isCount := f.Op == codec.OpInspect && f.Key == shardsGroup && f.Name != p.name
					if !isCount || len(answered) == n {
						return scripted.Honest()
					}
					answered <- struct{}{}
					return answer(f)
				})
				r.untilWithin(restTimeout, "the worker counts its group", func() bool { return len(answered) == n })
			}
			g.wantNoMove(func() {
				answerCounts(1, func(f scripted.Frame) scripted.Order { return inspection(f, codec.Inspection{Holders: 1}) })
				answerCounts(2, func(f scripted.Frame) scripted.Order {
					return inspection(f, codec.Inspection{Holders: 1, Paused: true})
				})
				answerCounts(2, func(scripted.Frame) scripted.Order { return denied })
				g.server.cutAll()
				g.awaitPolls(4)
			}, w, p)
		},
	},
	{
		Name: "no key moves while all steps fail for less than a lease, or only some for longer",
		Rule: "client-rules.md §14.9",
		Why:  "A short outage of a database, or one bad key, would stop the work on sound keys.",
		run: func(r *run) {
			g := r.newGroup()
			patient, quick := g.startWorker(30), g.startWorker(shortLease)
			g.wantNoMove(func() {
				leading := quick.leading()
				if len(leading) < 2 {
					r.failSlow("%s leads %q, want at least two keys", quick.holderName(), leading)
				}
				broken := leading[1:]
				patient.failOn(shards...)
				quick.failOn(broken...)
				g.awaitFrames(codec.OpAcquire, broken[0], int(shortLease)+4) // it rests for a second after each failure
				patient.failOn()
				quick.failOn()
			}, patient, quick)
		},
	},
	{
		Name: "a worker whose steps all fail for a lease leaves its keys to the others, and tries again",
		Rule: "client-rules.md §14.9",
		Why:  "A broken host would keep its share from sound workers, or never get one again.",
		run: func(r *run) {
			g := r.newGroup()
			w, p := g.startWorker(shortLease), g.startPeer(shards, 30)
			g.awaitRest(w, p)
			w.failOn(shards...)
			w.awaitLog(logLeaving, shardsGroup)
			g.awaitLeading(p, shards)
			w.failOn()
			g.awaitRest(w, p)
		},
	},
	{
		Name: "a worker that has left its group, and whose keys nobody takes, joins again and takes those of a dead one",
		Rule: "client-rules.md §14.9",
		Why:  "Sound keys would have no owner for as long as the others fail.",
		run: func(r *run) {
			g, deadSeat := r.newGroup(), seatKeys(shardsGroup, 2)[1]
			deadSlot := g.addIdleMembers(shardsGroup, 1)[0]
			g.server.Hold(deadSeat, time.Hour)
			w := g.startWorker(shortLease)
			g.awaitLeading(w, shards[:3])
			w.failOn(shards[:3]...)
			w.awaitLog(logLeaving, shardsGroup)
			r.check(deadSlot.Release(context.Background()))
			g.server.Hold(deadSeat, 0)
			g.awaitSteps(w, shards[3:])
		},
	},
	{
		Name: "while a deployment changes the list, every key of a running worker has an owner",
		Rule: "client-rules.md §14.2, §14.8",
		Why:  "A new key would wait for the end of the deployment, or an old one lose its owner.",
		run: func(r *run) {
			g := r.newGroup()
			old := g.startPeer(append([]string{"s/old"}, shards[:4]...), 30)
			g.awaitLeading(old, []string{"s/0", "s/1", "s/2", "s/3", "s/old"})
			w := g.startWorker(30)
			g.awaitLeading(w, shards[4:])
			r.check(old.Close())
			g.awaitRest(w)
		},
	},
	{
		Name: "a worker logs a denied key and a server without slots, and hands over its other keys",
		Rule: "client-rules.md §14.8, §14.11",
		Why:  "It would look like a sound worker without a share.",
		run: func(r *run) {
			r.newGroup((*server).NoSlots).startWorker(30).awaitLog(logElectionError, shardsGroup, "slots")

			g := r.newGroup()
			g.deny(shardsGroup)
			w := g.startWorker(30)
			w.awaitLog(logElectionError, shardsGroup)
			g.deny("s/5")
			w.awaitLog(logElectionError, "s/5")
			g.awaitLeading(w, shards[:5])
			g.awaitLeading(g.startPeer(shards, 30), shards[3:5])
		},
	},
	{
		Name: "a stop, a close and closing the client each end a worker, which releases all its holds",
		Rule: "client-rules.md §14.12",
		Why:  "Its keys would have no owner for a lease, or the program would not exit.",
		run: func(r *run) {
			for _, end := range []func(*spreadJob){func(w *spreadJob) { r.cancel(w.call) }, (*spreadJob).close, func(*spreadJob) { r.closeClient() }} {
				g := r.newGroup()
				w := g.startWorker(30)
				g.awaitRest(w)
				g.awaitSteps(w, shards)
				end(w)
				w.want(done)
				g.wantAllFree()
			}
		},
	},
	{
		Name: "a worker ends at once while no server answers",
		Rule: "client-rules.md §14.12",
		Why:  "An outage would delay each shutdown.",
		run: func(r *run) {
			g := r.newGroup()
			g.answerWith(func(scripted.Frame) scripted.Order { return scripted.Silent() })
			w := g.startWorker(30)
			r.awaitFirst(g.server, codec.OpInspect, shardsGroup)
			r.cancel(w.call)
			w.wantWithin(3*time.Second, done) // an inspect times out after 5 s
		},
	},
	{
		Name: "a worker keeps its seat between two terms, although another is free",
		Rule: "client-rules.md §14.7",
		Why:  "At MAX_HOLD, workers would swap their seats and all their keys.",
		run: func(r *run) {
			g, seats := r.newGroup(), seatKeys(shardsGroup, 2)
			g.addIdleMembers(shardsGroup, 1)
			g.server.Hold(seats[1], time.Hour)
			g.awaitLeading(g.startWorker(shortLease), shards[:3])
			r.until("the worker has the free seat", func() bool { return g.server.Held(seats[0]) != 0 })
			g.server.Hold(seats[1], 0)
			g.answerWith(func(f scripted.Frame) scripted.Order {
				switch {
				case f.Key == seats[0] && kindOf(f) == renewal:
					return scripted.Freed()
				case f.Key == seats[0] && f.Op == codec.OpAcquire:
					return scripted.Hold(scripted.Honest()) // the seat is granted, but the worker does not learn that
				}
				return scripted.Honest()
			})
			g.awaitFrames(codec.OpInspect, seats[1], 4)
			if n := r.acquires(seats[1]); n > 0 {
				r.fail("the worker has asked %d times for the other seat, want never", n)
			}
		},
	},
}

// deny refuses every request for key, and answers all others.
func (g *group) deny(key string) {
	g.answerWith(func(f scripted.Frame) scripted.Order {
		if f.Key == key && f.ID != 0 {
			return denied
		}
		return scripted.Honest()
	})
}

// awaitSteps waits until w's work was called for each key, with the ticket that holds it.
func (g *group) awaitSteps(w *spreadJob, keys []string) {
	g.r.eventually(func() error {
		tokens := w.status().Tokens
		for _, key := range keys {
			if want := strconv.FormatUint(g.server.Held(key), 10); tokens[key] != want {
				return fmt.Errorf("the work for %s has the token %q, want %s", key, tokens[key], want)
			}
		}
		return nil
	})
}
