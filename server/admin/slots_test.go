package admin

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"ticketing.example/codec"
	"ticketing.example/loop"
	"ticketing.example/server/history"
	"ticketing.example/shard"
)

// poolHolders returns the holders of the key gpu, oldest first. Each has a certain slot, and is called after its age: job-a, job-b.
func poolHolders(size int, slots ...int) (holders []loop.Lock) {
	now := time.Now()
	for i, slot := range slots {
		holders = append(holders, loop.Lock{
			Key: []byte("gpu"), Token: uint64((1000+i)*size + slot), Name: fmt.Sprintf("job-%c", 'a'+i%26), Granted: now, Ends: now.Add(time.Hour),
			Limit: size, Holders: len(slots), Slot: shard.Slot{Number: uint16(slot), State: shard.CertainSlot},
		})
	}
	return holders
}

// largestPool returns the holders of a full pool of the largest size. The oldest has the last slot.
func largestPool() []loop.Lock {
	slots := make([]int, codec.MaxSlots)
	for i := range slots {
		slots[i] = codec.MaxSlots - 1 - i
	}
	return poolHolders(codec.MaxSlots, slots...)
}

// jsonOf returns a value as the API has it, and "null" for one that the API leaves out.
func jsonOf(value any) string {
	text, _ := json.Marshal(value)
	return string(text)
}

func TestFreeSlotsAreNamedOnlyIfCertain(t *testing.T) {
	for name, c := range map[string]struct {
		source *fakeSource
		change func(last *loop.Lock)
		want   string
	}{
		"certain slots":     {newFake(), func(*loop.Lock) {}, "[1,4]"},
		"a restored holder": {newFake(), func(l *loop.Lock) { l.Slot.State = shard.PossibleSlot }, "null"},
		"a plain holder":    {newFake(), func(l *loop.Lock) { l.Slot = shard.Slot{} }, "null"},
		"two sizes":         {newFake(), func(l *loop.Lock) { l.Limit, l.Slot.Number = 8, 7 }, "null"},
		"an unlisted grant": {newFake(), func(l *loop.Lock) { l.Key = []byte("other") }, "null"},
		"the pause":         {paused(), func(*loop.Lock) {}, "null"},
	} {
		c.source.locks = poolHolders(5, 2, 3, 0)
		c.change(&c.source.locks[2])
		if got := jsonOf(readKeys(t, newServer(t, c.source), "/keys?key=gpu").FreeSlots); got != c.want {
			t.Errorf("%s: the free slots are %s, want %s", name, got, c.want)
		}
	}
}

func TestAllHoldersOfTheLargestPoolAreListed(t *testing.T) {
	source := newFake()
	source.locks = largestPool()
	answer := readKeys(t, newServer(t, source), "/keys?key=gpu")
	if got := len(answer.Shares); got != codec.MaxSlots {
		t.Errorf("%d holders are listed, want %d", got, codec.MaxSlots)
	}
	if got := jsonOf(answer.FreeSlots); got != "[]" {
		t.Errorf("the free slots are %s, want []", got)
	}
}

func TestAPossibleSlotIsOnlyInTheShares(t *testing.T) {
	source := newFake()
	source.locks = poolHolders(4, 2)
	source.locks[0].Slot.State = shard.PossibleSlot
	s := newServer(t, source)
	s.history = history.New(history.Config{Loops: 1}, time.Now())
	s.history.Observe(0, time.Now(), shard.Note{Keys: []byte("gpu"), Name: "job", Limit: 4, Slot: source.locks[0].Slot, Ending: shard.ByExpiry})
	for path, want := range map[string]int{"/keys?key=gpu": 1, "/keys?overview=true": 0, "/history/events?key=gpu": 0} {
		_, body, _ := request(t, s, "GET", path)
		if got := strings.Count(body, `slot"`); got != want {
			t.Errorf("%s names %d slots, want %d:\n%s", path, got, want, body)
		}
	}
	if got := jsonOf(readKeys(t, s, "/keys?key=gpu").Shares[0].PossibleSlot); got != "2" {
		t.Errorf("the possible slot is %s, want 2", got)
	}
}

func TestOverdueLogNamesTheSlot(t *testing.T) {
	s, _ := newServerWithIncidents(t)
	var log strings.Builder
	s.log = slog.New(slog.NewTextHandler(&log, nil))
	hold := poolHolders(4, 0)[0]
	hold.Key = []byte("order/gpu")
	s.newOverdueLog(time.Now().Add(24 * time.Hour)).add(&hold)
	if want := "slot=0 key=order/gpu"; !strings.Contains(log.String(), want) {
		t.Errorf("the log is %q, want %q in it", &log, want)
	}
}
