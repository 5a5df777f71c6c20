package history

import (
	"strings"
	"testing"
)

func TestMixedHistories(t *testing.T) {
	share := func(limit uint16, token uint64) Op { o := granted(token, 0, 10); o.Limit = limit; return o }
	slot := func(token uint64) Op { o := share(2, token); o.Slots = []int{int(token % 2)}; return o }
	several := func(token uint64, slots ...int) Op {
		o := share(4, token)
		o.Permits, o.Slots = len(slots), slots
		return o
	}
	placed := func(place int, token uint64) Op { o := share(2, token); o.Place = place; return o }
	extend := func(o Outcome) Op {
		return Op{Kind: Extend, Key: "k", Token: 1, Lease: 3, Outcome: o, Call: at(20), Return: at(30)}
	}
	set := of("a k", granted(1, 0, 10))
	for name, c := range map[string]struct {
		want string
		ops  []Op
	}{
		"two of two":                 {"", []Op{share(2, 1), share(2, 2)}},
		"two slots":                  {"", []Op{slot(1), slot(2)}},
		"one slot twice":             {"slots", []Op{slot(1), slot(3)}},
		"a slot and a permit":        {"", []Op{slot(1), share(2, 3)}},
		"two and two of four":        {"", []Op{several(1, 0, 1), several(6, 2, 3)}},
		"two and three of four":      {"intervals slots", []Op{several(1, 0, 1), several(6, 1, 2, 3)}},
		"one of several slots twice": {"slots", []Op{several(1, 0, 3), several(6, 1, 3)}},
		"three of two":               {"intervals", []Op{share(2, 1), share(2, 2), share(2, 3)}},
		"a reader and a writer":      {"intervals", []Op{share(1, 1), share(65535, 2)}},
		"a key of a set":             {"intervals", []Op{set, granted(2, 20, 30)}},
		"after a set":                {"", []Op{set, of("a k", release(1, Released, 15, 25)), granted(2, 20, 30)}},
		"a set released in part":     {"answers", []Op{set, release(1, Released, 15, 25)}},
		"a lost set":                 {"keys", []Op{set, of("a k", release(1, NotHeld, 15, 25))}},
		"an expired set":             {"", []Op{set, of("a k", release(1, NotHeld, 15, 1001))}},
		"a lost extension":           {"intervals", []Op{granted(1, 0, 10), extend(Extended), granted(2, 3000, 3010)}},
		"after an extension":         {"", []Op{granted(1, 0, 10), extend(Extended), granted(2, 3000, 3021)}},
		"perhaps extended":           {"", []Op{granted(1, 0, 10), extend(Indeterminate), granted(2, 1000, 1010)}},
		"in turn":                    {"", []Op{placed(1, 1), placed(2, 2)}},
		"out of turn":                {"order", []Op{placed(2, 1), placed(1, 2)}},
	} {
		if got := strings.Join(checks(c.ops), " "); got != c.want {
			t.Errorf("%s: objections %q, want %q", name, got, c.want)
		}
	}
}
