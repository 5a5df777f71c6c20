package codec

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestLevel2Requests(t *testing.T) {
	const day = MaxLongWait * 1000
	attempt := func(wait, waited uint32, keys string) []byte {
		return AppendAttempt(nil, &Attempt{WaitMillis: wait, WaitedMillis: waited, Limit: 1, LeaseSeconds: 1}, keys)
	}
	for name, c := range map[string]struct {
		frame          []byte
		level1, level2 Reason
	}{
		"longest":         {attempt(day, day, longestKeys(16)), ReasonBadOp, ReasonNone},
		"a byte more":     {attempt(0, 0, longestKeys(16)+"x"), ReasonBadOp, ReasonLineTooLong},
		"wait too long":   {attempt(day+1, 0, "k"), ReasonBadOp, ReasonBadRequest},
		"waited too long": {attempt(0, day+1, "k"), ReasonBadOp, ReasonBadRequest},
		"mix 2":           {slices.Replace(attempt(0, 0, "k"), 16, 17, 2), ReasonBadOp, ReasonBadRequest},
		"renewal":         {AppendRenew(nil, 1, 1, 1, "a b"), ReasonBadRequest, ReasonNone},
		"keep 3":          {slices.Replace(AppendRenew(nil, 1, 1, 1, "k"), 15, 16, 3), ReasonBadRequest, ReasonBadRequest},
		"inspect":         {AppendInspect(nil, 1, "k"), ReasonBadOp, ReasonNone},
		"inspect a set":   {AppendInspect(nil, 1, "a b"), ReasonBadOp, ReasonBadKey},
		"short hello":     {AppendRelease(nil, Hello2Token, "00"), ReasonBadKey, ReasonBadKey},
	} {
		for level2, want := range map[bool]Reason{false: c.level1, true: c.level2} {
			w := Wire{Protocol: Protocol1Extended, Level2: level2}
			if n, reason := w.Parse(c.frame, new(Command), nil); reason != want || want == ReasonNone && n != len(c.frame) {
				t.Errorf("%s, level 2 %v: %d bytes, %v", name, level2, n, reason)
			}
		}
	}
}

func TestAttemptIsAsSpecified(t *testing.T) {
	frame := fromHex("57 00000001 02 0003 0000000000000004 01 00000005 00000006 6b 0a")
	a := Attempt{WaitMillis: 1, LeaseSeconds: 2, Limit: 3, Owner: 4, MixLimits: true, WaitedMillis: 5, ClockMillis: 6}
	want := Command{Verb: VerbAcquire, Keys: []byte("k"), FirstKey: 1, WaitMillis: 1, Seconds: 2, Limit: 3, ID: 4, MixLimits: true, WaitedMillis: 5, ClockMillis: 6}
	var got Command
	(&Wire{Protocol: Protocol1Extended, Level2: true}).Parse(frame, &got, nil)
	if written := AppendAttempt(nil, &a, "k"); !bytes.Equal(written, frame) || !reflect.DeepEqual(got, want) {
		t.Errorf("written as %x, read as %+v", written, got)
	}
}

func TestInspectionInEverySplit(t *testing.T) {
	longest := slices.Repeat([]string{strings.Repeat("a ", MaxName/2)}, MaxInspected)
	for _, want := range []Inspection{{Paused: true, Kept: true}, {Names: longest, Holders: '\n', Waiters: 2, Limit: 3, LargestLimit: 4, LeftMillis: 5, Own: true}} {
		frame := (&Wire{Level2: true}).AppendResult(nil, &Result{Status: StatusInspected, ID: 7, Keys: AppendInspection(nil, &want)})
		var r Reply2
		for cut := range frame {
			if n, err := ParseReply2(frame[:cut], &r); n != 0 || err != nil {
				t.Fatalf("the first %d bytes: %d, %v", cut, n, err)
			}
		}
		if n, err := ParseReply2(frame, &r); n != len(frame) || r.Owner != 7 || !reflect.DeepEqual(*r.Inspection, want) {
			t.Errorf("%+v, %v", r.Inspection, err)
		}
	}
}
