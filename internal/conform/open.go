package conform

// This file has the driver open a client.

func (r *run) open(addresses ...string) { r.openWith(request{Addresses: addresses}) }

func (r *run) openWith(q request) {
	q.Do = "open"
	what := "open"
	if q.CA != "" {
		what = "open with TLS"
	}
	r.dispatch(q, what).wantWithin(6*defaultTimeout, done) // the driver may still be starting
}

// openLevel2 opens a client, and skips the case unless it has level 2, hold and inspect.
func (r *run) openLevel2(name string, addresses ...string) {
	r.openLevel2With(request{Addresses: addresses, Name: name})
}

func (r *run) openLevel2With(q request) {
	q.Do = "open"
	if r.dispatch(q, "open").wantWithin(6*defaultTimeout, done).Level < 2 {
		panic(failure{unsupportedError("level 2")})
	}
}

// minLevel returns the lowest server level at which the client extends leases. It replaces the open client.
func (r *run) minLevel() int {
	return min(1, r.dispatch(request{Do: "open", Addresses: []string{unreachable}}, "open").wantWithin(6*defaultTimeout, done).MinLevel)
}
