package history

import "testing"

func TestClaims(t *testing.T) {
	for name, c := range map[string]struct {
		third Claim
		wrong bool
	}{
		"in the place of the first": {Claim{Key: "b", Limit: 2, From: 5, To: 9}, false},
		"another slot":              {Claim{Key: "b", Limit: 2, Slots: []int{1}, Token: 3, From: 5, To: 9}, false},
		"the slot of the second":    {Claim{Key: "b", Limit: 2, Slots: []int{0}, Token: 4, From: 5, To: 9}, true},
		"two permits beside one":    {Claim{Key: "b", Limit: 2, Permits: 2, From: 5, To: 9}, true},
		"both slots afterwards":     {Claim{Key: "b", Limit: 2, Permits: 2, Slots: []int{0, 1}, Token: 3, From: 7, To: 9}, false},
		"a slot's token falls":      {Claim{Key: "b", Limit: 2, Permits: 2, Slots: []int{0, 1}, Token: 1, From: 7, To: 9}, true},
		"above the limit":           {Claim{Key: "b", Limit: 2, From: 4, To: 9}, true},
		"another limit":             {Claim{Key: "b", Limit: 65535, From: 6, To: 9}, true},
		"a set beside a share":      {Claim{Key: "a b", Limit: 1, From: 6, To: 9}, true},
		"a set afterwards":          {Claim{Key: "a b", Limit: 1, From: 7, To: 9}, false},
		"denied":                    {Claim{Key: "c", Limit: 1, Denied: true}, true},
	} {
		got := Claims([]*Claim{&c.third, {Key: "b", Limit: 2, From: 1, To: 5}, {Key: "b", Limit: 2, Slots: []int{0}, Token: 2, From: 2, To: 7}})
		if wrong := len(got) > 0; wrong != c.wrong {
			t.Errorf("%s: Claims finds a violation: %t, want %t (violations: %v)", name, wrong, c.wrong, got)
		}
	}
}
