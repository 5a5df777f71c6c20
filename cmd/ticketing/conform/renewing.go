package conform

import (
	"fmt"
	"slices"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// manyTickets exceeds the limit on the releases of grants that no caller got (§3.3).
const manyTickets = 1100

// acquireRenewing takes a ticket as a framework's adapter does, which locks in one place and unlocks in another: the
// wait survives a failover, and the lease is renewed. By default its key is k.
func (r *run) acquireRenewing(q request, lease seconds) *call {
	q.Do = "acquire"
	q.Extend = true
	q.LongWait = 30
	q.Lease = &lease
	q.Budget = new(seconds(0))
	if q.Key == nil && q.Keys == nil {
		q.Key = new("k")
	}
	ticket := r.dispatch(q, "a renewing acquire")
	ticket.want(granted)
	return ticket
}

// newTicketJob opens a client with jobs, and returns a job that never begins. It scripts the answers for a ticket.
func (r *run) newTicketJob() *job {
	j := r.newJob(formHold)
	j.what = "a ticket"
	return j
}

// releaseUnanswered leaves the outcome of a ticket's release unknown. Later releases get laterAnswer.
func (j *job) releaseUnanswered(ticket *call, laterAnswer scripted.Order) {
	j.setAnswers(stepRelease, append(slices.Clone(unanswered), laterAnswer)...)
	j.r.release(ticket).want(indeterminate)
}

// renewingCases test that an acquire which renews its lease is as safe as hold.
var renewingCases = []Case{
	{
		Name: "a renewing ticket that is released during an outage frees its key when the service is back",
		Rule: "client-rules.md §3.1, §9.3",
		Why:  "Otherwise every outage lasts one lease longer for those who wait.",
		run: func(r *run) {
			j := r.newTicketJob()
			ticket := r.acquireRenewing(request{}, 250)
			j.setAnswers(stepRelease, noLeader)
			r.release(ticket).want(indeterminate) // the caller does not wait for the end of the outage
			time.Sleep(resendPause)
			j.setAnswers(stepRelease)
			j.awaitFree("k")
		},
	},
	{
		Name: "the release of every kind of renewing ticket is resent",
		Rule: "client-rules.md §3.1, §9.3",
		Why:  "A semaphore, a reader or a set blocks others just as one key does.",
		run: func(r *run) {
			for _, kind := range kindsOfHold {
				j := r.newTicketJob()
				j.releaseUnanswered(r.acquireRenewing(kind, 250), scripted.Honest())
				j.awaitFree("k")
				j.awaitFree("a")
			}
		},
	},
	{
		Name: "the releases of all renewing tickets are resent, however many there are",
		Rule: "client-rules.md §3.3, §9.3",
		Why:  "After a restart of the server, a busy program's keys would stay locked for their lease.",
		run: func(r *run) {
			j := r.newTicketJob()
			var keys []string
			var tickets, releases []*call
			for i := range manyTickets {
				keys = append(keys, fmt.Sprint("k", i))
				tickets = append(tickets, r.acquireRenewing(request{Key: &keys[i]}, 250))
			}
			j.setAnswers(stepRelease, noLeader)
			for _, ticket := range tickets {
				releases = append(releases, r.release(ticket))
			}
			for _, release := range releases {
				release.want(indeterminate)
			}
			j.setAnswers(stepRelease)
			r.clearTranscript() // a failure would show thousands of lines
			r.servers = nil
			for _, key := range keys {
				r.until("the key "+key+" is released in the background", func() bool { return j.server.Held(key) == 0 })
			}
		},
	},
	{
		Name: "a renewing ticket's release is not resent after the lease has expired",
		Rule: "client-rules.md §9.3",
		Why:  "In a new cluster, the token may be another holder's.",
		run: func(r *run) {
			j := r.newTicketJob()
			r.tolerateStall(func() { j.releaseUnanswered(r.acquireRenewing(request{}, shortLease), noLeader) })
			j.wantNoReleaseAfterExpiry()
		},
	},
	{
		Name: "a renewing acquire and its renewals carry the name that the call gives",
		Rule: "client-rules.md §7.11",
		Why:  "An adapter shares its client with the program, and operators must see which job holds the key.",
		run: func(r *run) {
			const name = "migration 7"
			for _, kind := range []request{{Name: name}, {Name: name, Keys: []string{"a", "k"}}} {
				s := r.newTicketJob().server
				r.acquireRenewing(kind, shortLease)
				r.until("the lease is renewed", func() bool {
					return slices.ContainsFunc(s.Frames(), func(f scripted.Frame) bool { return f.Renew })
				})
				for _, sent := range s.Frames() {
					carriesName := sent.Op == codec.OpAcquire || sent.Op == codec.OpExtend
					if carriesName && sent.Name != name {
						r.fail("%c for %q has the name %q, want %q", rune(sent.Op), sent.Key, sent.Name, name)
					}
				}
			}
		},
	},
}
