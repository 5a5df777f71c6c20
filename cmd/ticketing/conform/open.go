package conform

// This file has the driver open a client.

// openTimeout bounds the wait for the report of an open. The driver may still be starting.
const openTimeout = 6 * defaultTimeout

func (r *run) open(addresses ...string) { r.openWith(request{Addresses: addresses}) }

func (r *run) openWith(q request) {
	q.Do = "open"
	what := "open"
	if q.CA != "" {
		what = "open with TLS"
	}
	r.dispatch(q, what).wantWithin(openTimeout, done)
}

// openReporting opens a client, and returns the report, in which the driver declares its features.
func (r *run) openReporting(q request) report {
	q.Do = "open"
	return r.dispatch(q, "open").wantWithin(openTimeout, done)
}

// openIfJobsDeclared opens a client for a case that runs no job, but must skip simpler drivers. Secret files and the
// rules for refused connections (§4) have no flag of their own: a driver that declares jobs has them too.
func (r *run) openIfJobsDeclared(q request) { r.openJobs(q) }

// openLevel2 opens a client, and skips the case unless it has level 2, hold and inspect.
func (r *run) openLevel2(name string, addresses ...string) {
	r.openLevel2With(request{Addresses: addresses, Name: name})
}

func (r *run) openLevel2With(q request) {
	rep := r.openReporting(q)
	r.skipUnless(rep.Level >= 2, "level 2")
}
