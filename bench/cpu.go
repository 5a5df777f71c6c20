package bench

import (
	"time"

	"golang.org/x/sys/unix"
)

// cpuTimes is the CPU time that the calling thread and the whole process have used so far.
type cpuTimes struct{ thread, process time.Duration }

func readCPUTimes() cpuTimes {
	return cpuTimes{thread: cpuTime(unix.RUSAGE_THREAD), process: cpuTime(unix.RUSAGE_SELF)}
}

func cpuTime(who int) time.Duration {
	var u unix.Rusage
	if err := unix.Getrusage(who, &u); err != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// cpuOf returns the CPU time of the measurement. The process's time runs from the first worker's start to the last
// one's end, because the workers of a run limited by Ops finish one by one.
func cpuOf(workers []*worker) (cpu CPU) {
	var from, to time.Duration
	for _, w := range workers {
		if w.cpuTo == (cpuTimes{}) {
			continue
		}
		cpu.Generator += (w.cpuTo.thread - w.cpuFrom.thread).Seconds()
		isFirst := to == 0
		if isFirst || w.cpuFrom.process < from {
			from = w.cpuFrom.process
		}
		to = max(to, w.cpuTo.process)
	}
	cpu.Process = (to - from).Seconds()
	return cpu
}
