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
		"a smaller size":    {newFake(), func(l *loop.Lock) { l.Limit = 4 }, "null"},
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
	s.history = history.New(history.Config{Loops: 1, Groups: s.groups}, time.Now())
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

// readShares notes the rows of the panel's holders, without their times.
const readShares = `
  await shown("#shares tr");
  const row = (tr) => [...tr.cells].filter((td) => td.checkVisibility() && !td.matches(".number")).map((td) => td.textContent).join("; ");
  const noteShares = () => note(...[...byId("shares").rows].map(row));
`

func TestPoolInABrowser(t *testing.T) {
	holders := poolHolders(8, 2, 3, 0)
	for i := range holders {
		holders[i].Key = []byte("order/gpu")
	}
	holders[0].Granted = time.Now().Add(-3 * time.Hour)
	s, source := newServerWithGroups(t, holders...)
	source.snap = soundSource().snap
	s.history = history.New(history.Config{Loops: 1, Groups: s.groups}, time.Now())
	s.history.Observe(0, time.Now(), shard.Note{Keys: holders[0].Key, Name: "dead", Limit: 8, Slot: holders[2].Slot, Ending: shard.ByExpiry})
	wantReading(t, s, "/#order/gpu", readShares+`
	  await loaded("timeline", "keys", "problems");
	  noteShares();
	  note(seen("free-slots"));
	  note(byId("keys").rows[0].lastChild.textContent);
	  note(...[...byId("timeline").rows].map((tr) => tr.firstChild.textContent));
	  note(...[...byId("problems").rows].map((tr) => tr.lastChild.textContent).filter(Boolean));
	  byId("shares").querySelector("[value='8002']").click();
	  note(seen("ask-text"));
	  byId("ask-yes").click();
	  await loaded("notice");
	  note(seen("notice-text"));`,
		`slot 0; 8016; job-c \[limit 8\] \| slot 2; 8002; job-a \[limit 8\] \[overdue\] \| slot 3; 8011; job-b \[limit 8\]`,
		`5 free slots: 1, 4-7`,
		`job-a \[slot 2\] and 2 more \[limit 8\] \[overdue\]`,
		`job-c \[slot 0\] .* \| job-b \[slot 3\] .* \| job-a \[slot 2\] .* \| dead \[slot 0\] \[limit 8\]`,
		`longest by job-a \[slot 2\] \| last lost by dead \[slot 0\]`,
		`Free slot 2 of order/gpu, held by job-a with the token 8002\? .*`,
		`Freed slot 2 of order/gpu, held by job-a.`)
}

func TestSlotsInDoubtInABrowser(t *testing.T) {
	source := soundSource()
	source.locks = poolHolders(4, 2, 3, 0)
	source.locks[0].Slot.State = shard.PossibleSlot
	source.locks[2].Slot = shard.Slot{}
	s := newServer(t, source)
	s.history = history.New(history.Config{Loops: 1, Groups: s.groups}, time.Now())
	wantReading(t, s, "/#gpu", readShares+`
	  await loaded("timeline", "keys");
	  noteShares();
	  note(seen("free-slots"), seen("keys").match(/slot \d/g), seen("timeline").match(/slot \d/g));
	  byId("shares").querySelector("button").click();
	  note(seen("ask-text"));`,
		`slot 2, if it asked for one; 4002; job-a .* \| slot 3; 4007; job-b .* \| 4008; job-c .*`,
		` \|  \| slot 3`,
		`Free one share of gpu \(slot 2, if it asked for one\), held by job-a .*`)
}

func TestLargestPoolInABrowser(t *testing.T) {
	source := soundSource()
	source.locks = largestPool()
	wantReading(t, newServer(t, source), "/#gpu", readShares+`
	  const rows = [...byId("shares").rows];
	  note(rows.length, rows.every((tr, slot) => tr.firstChild.textContent === "slot " + slot), seen("free-slots"), seen("more-shares"));
	  note(byId("shares-part").offsetHeight < innerHeight, document.documentElement.scrollWidth <= innerWidth);`,
		`1024 \| true \| No free slot \| `, `true \| true`)
}

// A slot's next holder gets the same row, so a click that was meant for a hung job could free its successor.
func TestAMovingPointerHoldsTheSlotsInABrowser(t *testing.T) {
	source := soundSource()
	source.locks = poolHolders(4, 2, 3)
	wantReading(t, newServer(t, source), "/#gpu", readShares+`
	  window.matchMedia = () => ({ matches: true });
	  byId("shares").matches = () => true;
	  const move = () => byId("shares").dispatchEvent(new PointerEvent("pointermove", { bubbles: true }));
	  move();
	  let answers = 0;
	  window.fetch = async (path, options) => {
	    const text = await (await realFetch(path, options)).text();
	    if (path.includes("/keys?key=")) answers++;
	    return new Response(text.replaceAll('"4002"', '"4014"'));
	  };
	  while (answers < 2) await sleep(200).then(move);
	  noteShares();
	  await shown("#shares [value='4014']");
	  noteShares();`,
		`slot 2; 4002; .*`, `slot 2; 4014; .*`)
}

// Only the rows wait for the pointer: a slot that has been taken meanwhile must not look free.
func TestAMovingPointerDoesNotHoldTheFreeSlotsInABrowser(t *testing.T) {
	source := soundSource()
	source.locks = poolHolders(4, 2, 3)
	wantReading(t, newServer(t, source), "/#gpu", readShares+`
	  note(seen("free-slots"));
	  window.matchMedia = () => ({ matches: true });
	  byId("shares").matches = () => true;
	  const move = () => byId("shares").dispatchEvent(new PointerEvent("pointermove", { bubbles: true }));
	  move();
	  let answers = 0;
	  window.fetch = async (path, options) => {
	    const answer = await (await realFetch(path, options)).json();
	    if (path.includes("/keys?key=")) answers++;
	    return Response.json({ ...answer, free_slots: [1] });
	  };
	  while (answers < 2) await sleep(200).then(move);
	  note(seen("free-slots"));`,
		`2 free slots: 0-1`, `1 free slot: 1`)
}

func TestAnInheritedHoldHasNoWaitInABrowser(t *testing.T) {
	s := newServer(t, soundSource())
	s.history = history.New(history.Config{Loops: 1, Groups: s.groups}, time.Now())
	s.history.Observe(0, time.Now(), shard.Note{Keys: []byte("gpu"), Name: "job", Ending: shard.ByOperator, Inherited: true})
	wantReading(t, s, "/#gpu", `note((await shown("#timeline [data-label=waited]")).textContent);`, `–`)
}

func TestAWaiterForSeveralPermitsInABrowser(t *testing.T) {
	source := soundSource("gpu")
	source.locks[0].Waiters = 2
	source.queue = []loop.Waiting{{Name: "large", Limit: 8, ExtraPermits: 2}, {Name: "small", Limit: 8}}
	wantReading(t, newServer(t, source), "#gpu", `
	  await shown("#queue tr");
	  for (const row of byId("queue").rows) note(row.firstChild.textContent);`,
		`1\. large \[limit 8\] \[wants 3 permits\]`, `2\. small \[limit 8\]`)
}
