package main

import (
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

type histogram = hdrhistogram.Histogram

// maxRecorded is the longest duration that a histogram tells from others.
const maxRecorded = int64(time.Hour)

// newHistogram returns one for durations in ns, which is exact to 1 %.
func newHistogram() *histogram { return hdrhistogram.New(1, maxRecorded, 2) }

// record counts a duration. The histogram would drop one outside its range.
func record(h *histogram, ns int64) { _ = h.RecordValue(min(max(ns, 0), maxRecorded)) }

// quantile returns the duration that a share of q does not exceed, in µs.
func quantile(h *histogram, q float64) float64 { return micros(h.ValueAtQuantile(100 * q)) }

func micros(ns int64) float64 { return float64(ns) / float64(time.Microsecond) }
