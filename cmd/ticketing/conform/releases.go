package conform

import (
	"time"

	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// releaseCases test a release's result and its retries.
var releaseCases = []Case{
	{
		Name: "a release says whether the key was held",
		Rule: "client-rules.md §3.2",
		Why:  "When the lease has expired before the work, the work was not protected to its end.",
		Core: true,
		run: func(r *run) {
			s := r.serve()
			c := r.lock("k", acquireParams{wait: 0, lease: 1})
			r.until("the lease expires", func() bool { return s.Held("k") == 0 })
			r.release(c).wantNotGranted("not_held")
			next := r.lock("k", defaultParams)
			r.release(next).want(released)
		},
	},
	{
		Name: "a key is released by its token alone",
		Rule: "client-rules.md §3.1",
		Why:  "The token may have been kept in a file, by a program that has ended.",
		run: func(r *run) {
			r.serve()
			token := r.acquire("k").want(granted).Token
			key := "k"
			r.dispatch(request{Do: "release", Key: &key, Token: token + "0"}, "release by token").wantNotGranted("not_held")
			r.dispatch(request{Do: "release", Key: &key, Token: token}, "release by token").want(released)
			r.dispatch(request{Do: "release", Key: &key, Token: "0"}, "release by token").wantNotGranted("not_held")
		},
	},
	{
		Name: "a release is sent again after a broken connection",
		Rule: "client-rules.md §3.1",
		Why:  "It is safe to repeat, and others wait for the key.",
		run: func(r *run) {
			s := r.serve()
			s.Otherwise(once(codec.OpRelease, scripted.CutAfter()))
			c := r.lock("k", defaultParams)
			r.release(c).want(released)
			if s.Held("k") != 0 {
				r.fail("the driver reports the key as released, and it is held")
			}
		},
	},
	{
		Name: "not held, in answer to a repeated release, means released",
		Rule: "client-rules.md §3.2",
		Why:  "The first one was executed and its answer was lost. The lease has not ended, so the work was protected.",
		run: func(r *run) {
			s := r.serve()
			s.Otherwise(once(codec.OpRelease, scripted.CutReply(0, scripted.Honest())))
			c := r.lock("k", defaultParams)
			r.release(c).want(released)
		},
	},
	{
		Name: "a release without an answer is sent again over another connection",
		Rule: "client-rules.md §3.4",
		Why:  "A connection can fail without a word. The key would be locked until the lease expires.",
		run: func(r *run) {
			s := r.serve()
			s.Otherwise(once(codec.OpRelease, scripted.Hang()))
			c := r.lock("k", defaultParams)
			r.release(c).want(released)
		},
	},
	{
		Name: "an unanswered release fails after 5 s",
		Rule: "client-rules.md §3.1, §3.2",
		Why:  "The caller must not believe that the next program can start.",
		run: func(r *run) {
			s := r.serve()
			s.Otherwise(on(codec.OpRelease, scripted.Silent()))
			c := r.lock("k", acquireParams{wait: 0, lease: 250})
			rel := r.release(c)
			rel.wantWithin(2*defaultTimeout, indeterminate)
			if took := time.Since(rel.startedAt); took < 5*time.Second {
				r.fail("the release was given up after %v, want 5 s", took)
			}
		},
	},
	{
		Name: "a ticket can be released twice",
		Rule: "client-rules.md §3",
		Why:  "Programs release early, and again when they clean up.",
		run: func(r *run) {
			s := r.serve()
			c := r.lock("k", defaultParams)
			r.release(c).want(released)
			r.release(c).want(released)
			if n := s.count(codec.OpRelease, "k"); n != 1 {
				r.fail("%d releases were sent, want 1", n)
			}
		},
	},
}
