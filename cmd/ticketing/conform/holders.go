package conform

import (
	"strings"
	"syscall"
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// holderCases test a job's renewals, loss messages and holder names.
var holderCases = []Case{
	{
		Name: "the shortest lease is renewed in time",
		Rule: "client-rules.md §5.2",
		Why:  "A client that puts off the renewals of young jobs for too long loses their locks.",
		run: func(r *run) {
			for _, f := range []form{formHold, formLead} {
				j := r.newJob(f)
				j.begin(request{}, 1)
				j.step(request{Step: stepSleep, Wait: new(seconds(2.5))})
				if rep := j.step(request{Step: stepLook}); !rep.Held || rep.Run != 1 { // Run counts the starts of the work
					r.failSlow("%v has lost a lease of 1 s in work of 2.5 s", f)
				}
				j.queue(request{Step: stepReturn})
				j.report(defaultTimeout)
			}
		},
	},
	{
		Name: "the error of a lost lock says that the process stalled",
		Rule: "client-rules.md §9.4",
		Why:  "The reader would look for a network fault.",
		run: withShortLease(func(j *job) {
			j.r.suspend()
			time.Sleep(shortLease.duration())
			j.r.signal(syscall.SIGCONT)
			j.awaitLoss("process")
		}, formHold),
	},
	{
		Name: "the error of a refused extension names the quota",
		Rule: "client-rules.md §7.9",
		Why:  "A hold that returns after a crash to a full quota is refused for the same reason as one on a full disk.",
		run: withShortLease(func(j *job) {
			j.setAnswers(stepKeep, scripted.Refuse(codec.RefusalUnavailable))
			if rep := j.step(request{Step: stepKeep, Keep: keepTime}); !strings.Contains(rep.Message, "quota") {
				j.r.fail("the message %q of a refused keep does not name the quota", rep.Message)
			}
			j.setAnswers(renewal, scripted.Refuse(codec.RefusalUnavailable))
			j.awaitLoss("quota")
		}, formHold),
	},
	{
		Name: "the acquire and all extensions of a job carry its name, also after a ping and a reconnect",
		Rule: "client-rules.md §7.11",
		Why:  "After a crash, the server learns the holder's name from an extension.",
		run: func(r *run) {
			for _, f := range []form{formHoldKeep, formLead} {
				r.tolerateStall(func() { r.checkNames(f) })
			}
		},
	},
	{
		Name: "an invalid name fails the job",
		Rule: "client-rules.md §7.11",
		Why:  "A line break would end the frame.",
		run: func(r *run) {
			for _, name := range []string{"a\nb", strings.Repeat("é", codec.MaxName/2+1)} {
				s := r.server()
				r.openJobs(request{Addresses: []string{s.addr}})
				r.hold(request{Name: name}, 30, 30).want(notExecuted)
				if r.acquires("k") > 0 {
					r.fail("an acquire has arrived under the name %q", name)
				}
			}
		},
	},
}

func (r *run) checkNames(f form) {
	names := map[string]string{"k": "order 7 für Zoë", "other": "the client"}
	j := r.newJob(f)
	r.openJobs(request{Addresses: []string{j.server.addr}, Name: names["other"]})
	awaitRenewals := func(n int) {
		n += j.server.count(codec.OpExtend, "k")
		r.until("the lease is renewed", func() bool { return j.server.count(codec.OpExtend, "k") >= n })
	}
	j.setAnswers(renewal, scripted.After(700*time.Millisecond, scripted.Honest()), scripted.Honest()) // the delay makes the client ping
	j.begin(request{Name: names["k"]}, shortLease)
	awaitRenewals(2)
	r.hold(request{Keys: []string{"other"}}, 30, shortLease).want(granted)
	j.server.cutAll()
	awaitRenewals(2)
	j.checkTicket()
	j.end(stepReturn, done)
	for _, sent := range j.server.Frames() {
		if (sent.Op == codec.OpAcquire || sent.Op == codec.OpExtend) && sent.ID != 0 && sent.Name != names[sent.Key] {
			r.fail("%v: %c for %q has the name %q, want %q", f, rune(sent.Op), sent.Key, sent.Name, names[sent.Key])
		}
	}
}
