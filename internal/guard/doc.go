// Package guard runs the command of ticketing lock, so that no process of the command lives
// when another client gets the key.
//
// A command has two watchers, because each of them may be stopped or killed:
//
//	ticketing lock     asks for the key, passes signals on, releases the key (guard.go)
//	└─ lock-guard      starts the command and ends it in time (main.go, watch.go)
//	   └─ CMD
//
// A pair of sockets joins the two. When the guard reads its end, ticketing lock
// was killed: the guard kills the command with everything below it, and releases
// the key. So the guard stays until ticketing lock has released the key. When the
// guard is killed, or does not end the command in time, ticketing lock does.
//
// On a terminal, each of the two also has a lock-witness, which watches for Ctrl-C (keyboard.go, witness.go).
//
// There are no control groups. The guard is given every process that loses its parent, and
// kills until none is left. A program that forks and exits in a loop, in a session of its own,
// did not escape this. A control group would not find more, may be made by few users, and takes
// the command out of the unit's own group under systemd.
//
// The package knows no server: it gets the command lines that release the keys. On macOS
// and Windows there is no guard (plain.go).
package guard
