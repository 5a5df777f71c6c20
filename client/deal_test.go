package client_test

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"testing"

	"ticketing.example/client"
)

func TestClient_14_3_Vectors(t *testing.T) {
	var vectors struct {
		Spreads []struct {
			Keys   []string
			Group  string
			Shares [][]string
		}
	}
	file, _ := os.ReadFile("../clients/vectors.json")
	if err := json.Unmarshal(file, &vectors); err != nil || len(vectors.Spreads) == 0 {
		t.Fatalf("read %d vectors with error %v, want at least one and no error", len(vectors.Spreads), err)
	}
	for _, v := range vectors.Spreads {
		group, shares := client.GroupAndShares(v.Keys, len(v.Shares))
		if group != v.Group {
			t.Errorf("the group of %q is %q, want %q", v.Keys, group, v.Group)
		}
		if !slices.EqualFunc(shares, v.Shares, slices.Equal) {
			t.Errorf("the shares of %q are %q, want %q", v.Keys, shares, v.Shares)
		}
	}
}

// Each key is in one share, the sizes differ by at most 1, and a further seat gives no earlier one a key.
func TestClient_14_3_DealIsEvenAndStable(t *testing.T) {
	for _, size := range []int{1, 7, 30, 1024} {
		keys := shardKeys(size)
		var before [][]string
		for n := 1; n <= 130; n++ {
			_, shares := client.GroupAndShares(keys, n)
			if all := slices.Sorted(slices.Values(slices.Concat(shares...))); !slices.Equal(all, keys) {
				t.Fatalf("%d seats have the keys %q, want %q", n, all, keys)
			}
			for seat, share := range shares {
				if least := size / n; len(share) < least || len(share) > least+1 {
					t.Fatalf("seat %d of %d has %d of %d keys, want %d or one more", seat, n, len(share), size, least)
				}
				if seat < len(before) && !slices.Equal(share, before[seat][:len(share)]) {
					t.Fatalf("seat %d of %d has %q, want a part of %q", seat, n, share, before[seat])
				}
			}
			before = shares
		}
	}
}

// shardKeys returns n sorted keys.
func shardKeys(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf("s/%04d", i))
	}
	return keys
}
