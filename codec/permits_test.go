package codec

import (
	"slices"
	"strings"
	"testing"
)

func TestCutPermits(t *testing.T) {
	for text, want := range map[string]Permits{
		"k  3": 3, "k  a0": 0xa0, "k  ffffffffffffffff": AskPermits(MaxPermits),
		"k": 0, "k 3": 0, "k  ": 0, "k ": 0, "k   3": 0, "k  3 ": 0, "a b  3": 0,
		"k  1": 0, "k  80": 0, "k  03": 0, "k  A0": 0, "k  0x3": 0, "k  1ffffffffffffffff": 0,
	} {
		key, got := CutPermits(text)
		if got != want {
			t.Errorf("%q has the mask %x, want %x", text, got, want)
		}
		if again := JoinPermits(key, got); again != text {
			t.Errorf("%q is joined again as %q", text, again)
		}
	}
}

func TestTokensOfPermits(t *testing.T) {
	for _, c := range []struct {
		mask   Permits
		ticket uint64
		want   []uint64
	}{
		{0, 10, []uint64{10}},
		{AskPermits(2), 0, []uint64{0}},
		{AskPermits(2), 10, []uint64{11, 12}},
		{1<<63 | 1<<2, 10, []uint64{13, 74}},
	} {
		if got := slices.Collect(c.mask.Tokens(c.ticket)); !slices.Equal(got, c.want) {
			t.Errorf("the mask %x has the tokens %v, want %v", c.mask, got, c.want)
		}
	}
}

func TestRequestsWithPermits(t *testing.T) {
	acquire := func(limit uint16, wantsSlot bool, text string) []byte {
		return AppendAttempt(nil, &Attempt{LeaseSeconds: 1, Limit: limit, WantsSlot: wantsSlot}, text)
	}
	longest := JoinPermits(strings.Repeat("k", MaxKey), AskPermits(MaxPermits))
	for name, c := range map[string]struct {
		frame []byte
		want  Reason
	}{
		"all permits":          {acquire(2, false, "k  3"), ReasonNone},
		"more than the limit":  {acquire(2, false, "k  7"), ReasonBadRequest},
		"the longest text":     {acquire(MaxLimit, false, longest), ReasonNone},
		"a long key":           {acquire(MaxLimit, false, "k"+longest), ReasonBadKey},
		"no key":               {acquire(2, false, "  3"), ReasonBadKey},
		"readers":              {acquire(LimitShared, false, "k  3"), ReasonBadRequest},
		"64 slots":             {acquire(64, true, "k  3"), ReasonNone},
		"65 slots":             {acquire(65, true, "k  3"), ReasonBadRequest},
		"a gap in an acquire":  {acquire(8, false, "k  5"), ReasonBadRequest},
		"a set":                {acquire(8, false, "a b  3"), ReasonBadKey},
		"an extension":         {AppendRenew(nil, 1, 1, 2, "k  5"), ReasonNone},
		"no limit to extend":   {AppendRenew(nil, 1, 1, 0, "k  5"), ReasonBadRequest},
		"a release":            {AppendRelease(nil, 1, "k  5"), ReasonNone},
		"the longest release":  {AppendRelease(nil, 1, longest), ReasonNone},
		"a cancel":             {AppendCancel(nil, 1, "k  3"), ReasonNone},
		"an inspect with them": {AppendInspect(nil, 1, "k  3"), ReasonBadRequest},
	} {
		var command Command
		wire := Wire{Protocol: Protocol1Extended, Level2: true}
		if _, got := wire.Parse(c.frame, &command, nil); got != c.want {
			t.Errorf("%s: the reason is %v, want %v", name, got, c.want)
		}
	}
	var command Command
	level1 := Wire{Protocol: Protocol1Extended}
	if _, got := level1.Parse(AppendRelease(nil, 1, "k  3"), &command, nil); got != ReasonBadKey {
		t.Errorf("below level 2, the reason is %v, want %v", got, ReasonBadKey)
	}
}
