package shard

import (
	"testing"
	"time"

	"ticketing.example/lease"
)

// silentHolds returns how many holds the shards list as silent.
func (j *jobStory) silentHolds() (n int) {
	for _, s := range j.shards {
		s.List(j.now, 0, ListPiece, func(h *Hold) {
			if h.Silent {
				n++
			}
		})
	}
	return n
}

func TestWhenAHolderIsSilent(t *testing.T) {
	const never = 0
	renewal := func(seconds uint32) Extension { return Extension{Seconds: seconds, Renew: true} }
	for name, c := range map[string]struct {
		isJob      bool
		age        time.Duration // for so long, the holder first renews its lease
		isRestored bool
		extensions []Extension
		after      time.Duration // the time from the last extension that a sound holder may take
	}{
		"a grant":                          {after: never},
		"a renewal":                        {extensions: []Extension{renewal(30)}, after: 13 * time.Second},
		"the extension of a first lease":   {extensions: []Extension{renewal(240)}, after: never},
		"a renewal of a long lease":        {extensions: []Extension{renewal(240), renewal(240)}, after: 83 * time.Second},
		"a manual extension":               {extensions: []Extension{renewal(30), {Seconds: 30}}, after: never},
		"a renewal after a manual one":     {extensions: []Extension{{Seconds: 30}, renewal(30)}, after: 13 * time.Second},
		"a keep":                           {extensions: []Extension{renewal(30), {Seconds: 60, Keep: true}}, after: never},
		"a late renewal after a keep":      {extensions: []Extension{{Seconds: 60, Keep: true}, renewal(30)}, after: never},
		"a job's grant":                    {isJob: true, after: 13 * time.Second},
		"a job with a long lease":          {isJob: true, extensions: []Extension{renewal(240)}, after: 13 * time.Second},
		"a job over HTTP after a failover": {isRestored: true, extensions: []Extension{{Attempt: Attempt{IsJob: true}, Seconds: 30}}, after: 13 * time.Second},
		"a job's keep":                     {isJob: true, extensions: []Extension{{Seconds: 60, Keep: true}}, after: never},
		"a failover":                       {isRestored: true, after: never},
		"a renewal after a failover":       {isRestored: true, extensions: []Extension{renewal(30)}, after: 13 * time.Second},
		"two leases before MAX_HOLD":       {age: time.Hour - 60*time.Second, after: 13 * time.Second},
		"the last renewal before MAX_HOLD": {age: time.Hour - 30*time.Second, after: never},
	} {
		for _, keys := range []string{"a", "a b c"} {
			t.Run(name+" of "+keys, func(t *testing.T) {
				j := &jobStory{observedNode: newObservedNode(), t: t}
				j.isJob = c.isJob
				j.begin(keys)
				if c.isRestored {
					j.failOver(20500*time.Millisecond, false)
				}
				for range c.age / (10 * time.Second) {
					j.advance(10 * time.Second)
					j.renew()
				}
				for _, x := range c.extensions {
					j.runner.IsJob = c.isJob || x.IsJob
					wantEqual(t, "the outcome of an extension", j.extendBy(x), Extended)
				}
				if c.after == never {
					for range 240 {
						j.advance(time.Second)
						wantEqual(t, "the number of silent holds", j.silentHolds(), 0)
					}
					return
				}
				j.advance(c.after)
				wantEqual(t, "the number of silent holds just in time", j.silentHolds(), 0)
				j.advance(lease.Tick)
				wantEqual(t, "the number of silent holds afterwards", j.silentHolds(), 1)
				j.renew()
				wantEqual(t, "the number of silent holds after a renewal", j.silentHolds(), 0)
			})
		}
	}
}
