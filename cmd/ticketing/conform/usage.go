package conform

import (
	"ticketing.example/client/scripted"
	"ticketing.example/codec"
)

// usageCases test conveniences of a client's API.
var usageCases = []Case{
	{
		Name: "with keep, the default wait is shorter than keep",
		Rule: "client-rules.md §5.4",
		Why:  "A caller that outwaits the kept key runs the job again.",
		run: func(r *run) {
			s := r.serveLevel2()
			job := r.dispatch(request{Do: "hold", Keys: []string{"k"}, Keep: 10, Lease: new(seconds(30))}, "hold")
			job.want(granted)
			r.release(job).want(released)
			if wait := r.awaitFirst(s, codec.OpAcquire, "k").Wait; wait > 3 {
				r.fail("the wait is %d s with a keep of 10 s, want 3 s at most", wait)
			}
		},
	},
	{
		Name: "the caller can tell a confirmed release from a presumed one",
		Rule: "client-rules.md §3.2",
		Why:  "A server that has lost the lock in a restart also answers a repeated release with N.",
		run: func(r *run) {
			s := r.serve()
			// The first release loses its reply, and its resent copy gets N (not held).
			s.Otherwise(once(codec.OpRelease, scripted.CutReply(0, scripted.Honest())))
			for _, want := range []bool{false, true} {
				got := r.release(r.lock("k", defaultParams)).want(released).Confirmed
				r.skipUnless(got != nil, "confirmed")
				if *got != want {
					r.fail("confirmed is %v, want %v", *got, want)
				}
			}
		},
	},
	{
		Name: "spaces around an address are ignored",
		Rule: "client-rules.md §4",
		Why:  "A list that was split at its commas would lose failover, and nobody would notice before an outage.",
		run: func(r *run) {
			r.open(unreachable, " "+r.server().addr+" ")
			r.lock("k", defaultParams)
		},
	},
	{
		Name: "the contents of a secret file serve as the secret",
		Rule: "client-rules.md §4",
		Why:  "One Kubernetes Secret is the server's file and the client's variable.",
		run: func(r *run) {
			// Each pair is a file's contents and the secret in it. Text without a line break is taken literally.
			for file, secret := range map[string]string{
				"hush\n": "hush", "#\r\n# production\r\nhush\r\nold": "hush", "#hush\n": "#hush", " hush ": " hush ",
				"\ufeffhush\r\n": "hush", "\ufeffhush": "hush",
			} {
				s := r.server()
				r.setServerSecret(s, secret)
				r.openWith(request{Addresses: []string{s.addr}, Secret: file})
				r.lock("k", defaultParams)
			}
		},
	},
}
