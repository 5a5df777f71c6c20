package history

import (
	"strconv"
	"strings"
	"time"
)

const (
	maxSlots         = 64 // docs/reference/client-rules.md §6.2
	slotCancelWindow = time.Second
)

// slotCancels keeps the clients' option "slots" from flooding the history. Such a caller waits for the keys KEY/1
// to KEY/n at once, and cancels all other waits when one is granted. So in each window, a client's cancelled waits
// are recorded for only one of those keys.
type slotCancels struct {
	windowEnd int64 // by Recorder.steady
	firstSlot map[slotCaller]int
}

type slotCaller struct {
	connection      uint32
	name, semaphore string
}

// admit reports whether to record a cancelled wait for key.
func (c *slotCancels) admit(key string, wait *ringItem) bool {
	semaphore := key[:strings.LastIndexByte(key, '/')+1]
	number, _ := strconv.Atoi(key[len(semaphore):]) // 0 if it is not a number
	if semaphore == "" || number < 1 || number > maxSlots {
		return true
	}
	if c.firstSlot == nil || wait.steadyAt >= c.windowEnd {
		c.windowEnd = wait.steadyAt + int64(slotCancelWindow)
		c.firstSlot = map[slotCaller]int{}
	}
	caller := slotCaller{wait.connection, wait.name, semaphore}
	if c.firstSlot[caller] == 0 {
		c.firstSlot[caller] = number
	}
	return c.firstSlot[caller] == number
}
