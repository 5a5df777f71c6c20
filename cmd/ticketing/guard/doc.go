// Package guard supervises CMD, the command of "ticketing lock KEY -- CMD". Its invariant is that
// neither CMD nor any descendant of CMD is alive when another client is granted the key.
//
// One supervisor is not enough, because it may itself be stopped or killed while the lease runs out.
// So there are two processes, and each covers for the other:
//
//	ticketing lock     acquires, extends and releases the key; relays signals (guard.go)
//	└─ lock-guard      "the guard": starts CMD, and kills it before the lease expires (main.go, watch.go)
//	   └─ CMD
//
// Over a socket pair, ticketing lock sends the job, each new lease expiry and each signal that it
// receives. The guard sends one Report when no descendant is left. Failures are handled as follows:
//
//   - The lease is not extended, or ticketing lock is stopped: the guard sends SIGTERM to all
//     descendants Job.Grace before the last expiry that it knows, and SIGKILL Job.KillMargin before it.
//   - ticketing lock is killed: the guard reads EOF, kills all descendants and releases the key. For
//     this reason the guard stays alive until ticketing lock has released the key.
//   - The guard is killed, or has not reported shortly before the expiry: ticketing lock kills the
//     guard and all descendants.
//   - Both are killed: the kernel kills CMD alone, and the lease expires. Killing CMD's group would also take a
//     nested ticketing lock, or whatever else supervises work outside that group.
//
// Both processes are subreapers (PR_SET_CHILD_SUBREAPER), so orphans remain their descendants, and both
// repeat SIGKILL until no descendant is left. In practice that catches even a program that forks and exits
// in a loop, in its own session. A cgroup is not used, because it would catch no additional process. Also,
// few users may create one, and it would take CMD out of its systemd unit's cgroup.
//
// The invariant cannot hold for processes of another user, as after sudo, which neither may signal, nor for those
// whose pid /proc does not tell (procfs.go). They are named, and the key stays locked for them as long as it can
// (unkillable.go). They are waited for even after the lock has ended: otherwise a loop around ticketing lock would
// start a second job, and the job's other keys would expire.
//
// On a terminal, each of the two also forks a lock-witness, which detects Ctrl-C (keyboard.go, witness.go).
//
// The package never talks to a server: it is given the command lines that release the keys. On macOS
// and Windows there is no guard process (plain.go).
package guard
