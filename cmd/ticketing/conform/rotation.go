package conform

import (
	"os"
	"syscall"
	"time"

	"ticketing.example/client/scripted"
)

// rotationCases test a secret file that changes while the client runs.
var rotationCases = []Case{
	{
		Name: "the secret file is read again for each connection",
		Rule: "client-rules.md §4.1",
		Why:  "A holder would lose its lock when the old secret is revoked.",
		run: func(r *run) {
			s, path := r.serveWithSecretFile("old")
			for _, next := range []struct{ file, secret string }{
				{"new\nold\n", "new"},
				{"\ufeff# rotated\r\nключ\r\n", "ключ"},
				{"\ufeffmarked\n", "marked"},
				{"\xff\xfew\x00i\x00d\x00e\x00\n\x00", "wide"}, // UTF-16
				{"not \xff UTF-8", "not \xff UTF-8"},
			} {
				r.releaseAfterReconnect(s, func() {
					r.check(os.Rename(r.tempFile([]byte(next.file)), path))
					r.setServerSecret(s, next.secret)
				})
			}
		},
	},
	{
		Name: "the last secret is used while the file has none",
		Rule: "client-rules.md §4.1",
		Why:  "A file is empty or missing for a moment while it is replaced.",
		run: func(r *run) {
			s, path := r.serveWithSecretFile("old")
			r.releaseAfterReconnect(s, func() { r.write(path, "new\n"); r.setServerSecret(s, "new") })
			r.releaseAfterReconnect(s, func() { r.write(path, "") })
			r.releaseAfterReconnect(s, func() { r.write(path, "# only\n# comments\n") })
			r.releaseAfterReconnect(s, func() { r.check(os.Remove(path)) })
			r.releaseAfterReconnect(s, func() { r.check(syscall.Mkfifo(path, 0o600)) }) // opening it would block
			r.releaseAfterReconnect(s, func() {
				r.check(os.Rename(r.tempFile([]byte("newer\n")), path))
				r.setServerSecret(s, "newer")
			})
		},
	},
	{
		Name: "if the file's secret is rejected, the last accepted one is tried",
		Rule: "client-rules.md §4.1",
		Why:  "The file may be half written, or updated before the server.",
		run: func(r *run) {
			s, path := r.serveWithSecretFile("old")
			r.releaseAfterReconnect(s, func() { r.write(path, "ne") })
			r.releaseAfterReconnect(s, func() { r.write(path, "new\n") })
			r.releaseAfterReconnect(s, func() { r.setServerSecret(s, "new") })
		},
	},
	{
		Name: "a secret file that is a pipe is read once",
		Rule: "client-rules.md §4.1",
		Why:  "A second read of a shell's <(command) finds nothing, or blocks.",
		run: func(r *run) {
			s, path := r.server(), r.tempFile(nil)
			r.openIfJobsDeclared(request{Addresses: []string{s.addr}}) // may skip the case, so it comes before the writer starts
			r.setServerSecret(s, "piped")
			r.check(os.Remove(path))
			r.check(syscall.Mkfifo(path, 0o600))
			go os.WriteFile(path, []byte("piped\n"), 0o600)
			r.closers = append(r.closers, func() { // frees the writer if the driver has not read
				if f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0); err == nil {
					f.Close()
				}
			})
			r.openIfJobsDeclared(request{Addresses: []string{s.addr}, SecretFile: path})
			r.releaseAfterReconnect(s, func() {})
		},
	},
	{
		Name: "a client cannot be created from a file without a secret",
		Rule: "client-rules.md §4.1",
		Why:  "A wrong path must not mean that no secret is needed.",
		run: func(r *run) {
			s, path := r.serveWithSecretFile("right")
			for _, bad := range []string{path + ".missing", r.tempFile(nil), r.tempFile([]byte("\n")), os.TempDir(), "/dev/zero"} {
				r.dispatch(request{Do: "open", Addresses: []string{s.addr}, SecretFile: bad}, "open with "+bad).want(notExecuted)
			}
			r.openIfJobsDeclared(request{Addresses: []string{s.addr}, SecretFile: path})
		},
	},
	{
		Name: "after a wrong secret is corrected, the next call follows a redirect",
		Rule: "client-rules.md §4",
		Why:  "A redirect is no rejection. The call would fail although the settings agree.",
		run: func(r *run) {
			leader := r.server()
			follower, path := r.serveWithSecretFile("wrong")
			r.setServerSecret(leader, "right")
			r.setServerSecret(follower, "right")
			follower.Otherwise(scripted.Moved(leader.addr))
			r.acquire("k").want(notExecuted)
			r.write(path, "right\n")
			r.lock("k", defaultParams)
		},
	},
}

func (r *run) serveWithSecretFile(secret string) (s *server, path string) {
	s, path = r.server(), r.tempFile([]byte(secret+"\n"))
	r.setServerSecret(s, secret)
	r.openIfJobsDeclared(request{Addresses: []string{s.addr}, SecretFile: path})
	return s, path
}

// releaseAfterReconnect takes a lock, makes the change and cuts all connections. The release must succeed.
func (r *run) releaseAfterReconnect(s *server, change func()) {
	ticket := r.lock("k", defaultParams)
	change()
	for _, c := range s.Conns() {
		c.Cut()
		<-c.Done()
	}
	time.Sleep(50 * time.Millisecond) // lets the EOF reach the client
	r.release(ticket).want(released)
}
