package main

import (
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

type histogram = hdrhistogram.Histogram

// maxRecorded is the upper end of a histogram's range.
const maxRecorded = int64(time.Hour)

// newHistogram returns a histogram of durations in ns, with a precision of 1 %.
func newHistogram() *histogram { return hdrhistogram.New(1, maxRecorded, 2) }

// record adds a duration. It clamps the value, because the histogram would drop one outside its range.
func record(h *histogram, ns int64) { _ = h.RecordValue(min(max(ns, 0), maxRecorded)) }

// quantile returns the q-quantile in µs, for q from 0 to 1.
func quantile(h *histogram, q float64) float64 { return micros(h.ValueAtQuantile(100 * q)) }

func micros(ns int64) float64 { return float64(ns) / float64(time.Microsecond) }
