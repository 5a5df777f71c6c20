package guard

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"ticketing.example/internal/base/signals"
)

// probe is a command for ticketing lock to run. It says "ready" when it is what
// the test wants:
//
//	signals N CODE     prints the first N signals it gets, then exits with CODE
//	ends               prints the first signal that asks it to end, then exits
//	finishes           says "finished" a while after SIGTERM, then exits
//	tells PLACE        moves to own-group or own-session, prints each SIGTERM, and finishes at SIGUSR1
//	stubborn           ignores SIGTERM and stays until it is killed
//	stays              stays until something ends it; so does the argument that makes coreutils a sleep
//	ignored            prints which signals it was told to ignore
//	continues          at SIGCONT says whether it has the foreground, then exits
//	reads              prints the lines of its stdin, each as "got LINE"
//	forks ARG...       has a process of its group be probe ARG..., and stays
//	hides              forbids core dumps, as ssh-agent does, prints each SIGTERM, and stays
//	adopts             lists its descendants while it adopts orphans, and says if one seems unlisted
//	floods             runs a command under a guard that is stopped and gets many signals
func probe() {
	time.AfterFunc(waitTimeout, func() { os.Exit(99) }) // nothing is left of a test that failed
	if len(os.Args) < 2 {
		os.Exit(98)
	}
	awaitWitness()
	switch os.Args[1] {
	case "signals":
		probeSignals(slices.Concat(signals.Terminating, nonTerminating), os.Args[2], os.Args[3])
	case "ends":
		probeSignals(signals.Terminating, "1", "0")
	case "finishes":
		signals := make(chan os.Signal, 1)
		signal.Notify(signals, syscall.SIGTERM)
		fmt.Println("ready")
		<-signals
		time.Sleep(500 * time.Millisecond) // longer than it takes to be killed
		fmt.Println("finished")
	case "continues":
		signals := make(chan os.Signal, 1)
		signal.Notify(signals, syscall.SIGCONT)
		fmt.Println("ready")
		<-signals
		fmt.Println("foreground", openTerminal(os.Getpid()).foreground() == unix.Getpgrp())
	case "tells":
		probeTells(os.Args[2])
	case "hides":
		unix.Prctl(unix.PR_SET_DUMPABLE, 0, 0, 0, 0)
		probeSignals([]syscall.Signal{syscall.SIGTERM}, "99", "0")
	case "adopts":
		probeAdopts()
	case "floods":
		probeFloods()
	case "stubborn":
		signal.Ignore(syscall.SIGTERM)
		fmt.Println("ready")
		select {}
	case "stays", "--coreutils-prog-shebang=sleep":
		fmt.Println("ready")
		select {}
	case "ignored":
		for _, s := range slices.Concat(signals.Terminating, nonTerminating) {
			if signal.Ignored(s) {
				fmt.Println(unix.SignalName(s))
			}
		}
	case "reads":
		probeReads()
	case "forks":
		child := exec.Command("/proc/self/exe", os.Args[2:]...)
		child.Args[0] = os.Args[0] // this name tells the test binary that it is the probe
		child.Stdin, child.Stdout, child.Stderr = os.Stdin, os.Stdout, os.Stderr
		if err := child.Start(); err != nil {
			fmt.Println(err)
		}
		select {}
	}
}

// awaitWitness returns when the guard's witness is in the command's group. It joins right after the
// start, but a test on a loaded machine could type faster than that.
func awaitWitness() {
	view := readProcView()
	self, _ := readProcess(view.self)
	for _, entry := range readChildren(self.parent) {
		for pid := view.pidOf(entry); pid != 0; {
			if group, _ := unix.Getpgid(pid); group != os.Getppid() || pid == os.Getpid() || unix.Getpgrp() != os.Getpid() {
				break
			}
			time.Sleep(time.Millisecond)
		}
	}
}

func probeSignals(caught []syscall.Signal, number, code string) {
	n, _ := strconv.Atoi(number)
	exit, _ := strconv.Atoi(code)
	signals := make(chan os.Signal, 64)
	for _, s := range caught {
		signal.Notify(signals, s)
	}
	fmt.Println("ready")
	for range n {
		fmt.Println(unix.SignalName((<-signals).(syscall.Signal)))
	}
	os.Exit(exit)
}

func probeTells(place string) {
	switch place {
	case "own-group":
		unix.Setpgid(0, 0)
	case "own-session":
		unix.Setsid()
	}
	signals := make(chan os.Signal, 64)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGUSR1)
	fmt.Println(place, "listens")
	for <-signals == syscall.SIGTERM {
		fmt.Println(place, "SIGTERM")
	}
	fmt.Println(place, "finished")
}

func probeReads() {
	fmt.Println("ready")
	in := bufio.NewReader(os.Stdin)
	for {
		line, err := in.ReadString('\n')
		if line = strings.TrimSpace(line); line != "" {
			fmt.Println("got " + line)
		}
		if err != nil {
			if err != io.EOF {
				fmt.Println(err)
			}
			return
		}
	}
}

// probeFloods is ticketing lock with a guard that reads nothing. The lease ends when the guard
// has been sent far more signals than a socket holds.
func probeFloods() {
	g, err := Start(os.Environ(), &Keyboard{}, func(error) {})
	if err != nil {
		panic(err)
	}
	defer g.Close()
	program, err := exec.LookPath("sleep")
	if err != nil {
		panic(err)
	}
	caught := make(chan os.Signal)
	var over atomic.Bool
	go func() {
		for len(readChildren(g.pid)) == 0 {
			time.Sleep(time.Millisecond)
		}
		syscall.Kill(g.pid, syscall.SIGSTOP)
		for range 10_000 {
			caught <- syscall.SIGWINCH
		}
		over.Store(true)
	}()
	report, err := g.Run(Job{Key: "k", Path: program, Argv: []string{"sleep", "600"}, KillMargin: 100 * time.Millisecond}, func() time.Time {
		if over.Load() {
			return time.Now()
		}
		return time.Now().Add(time.Hour)
	}, caught)
	left := descendants(nil)
	fmt.Println(report.LeaseExpired, len(left), err)
}

func probeAdopts() {
	if err := adoptOrphans(); err != nil {
		panic(err)
	}
	runtime.LockOSThread()
	if unix.Gettid() == os.Getpid() { // the main thread gets the orphans, so another one must start their parents
		go probeAdopts()
		select {}
	}
	for range 200 {
		c, err := startChild("/bin/sh", []string{"sh", "-c", "sleep 60 &"}, os.Environ(), &terminal{fd: -1})
		if err != nil {
			panic(err)
		}
		for exited := false; !exited; {
			if _, unlisted := descendants(nil)[unlistedEntry]; unlisted {
				fmt.Println("unlisted")
			}
			select {
			case <-c.events:
				exited = true
			default:
			}
		}
		syscall.Kill(-c.pid, syscall.SIGKILL)
		<-c.events
	}
	os.Exit(0)
}
