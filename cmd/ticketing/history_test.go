package main

import (
	"testing"
	"time"
)

func TestParsePastTime(t *testing.T) {
	now := time.Date(2026, 1, 31, 9, 0, 0, 0, time.FixedZone("", 3600))
	for text, ago := range map[string]time.Duration{
		"03:00": 6, "23:00:00": 10, "2h": 2, "2026-01-30 09:00": 24, "2026-01-31": 9, "2026-01-31T03:00:00Z": 5, "25:00": -1, "-1h": -1, "3": -1,
	} {
		if got, ok := parsePastTime(text, now); ok != (ago >= 0) || ok && now.Sub(got) != ago*time.Hour {
			t.Errorf("%s: %v, %v", text, got, ok)
		}
	}
}
