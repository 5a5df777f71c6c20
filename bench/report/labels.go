package report

import (
	"fmt"
	"math"
	"strconv"
)

// Seconds formats a time as an axis label.
func Seconds(v float64) string {
	if v >= 1000 { // four digits would soon need an exponent
		return strconv.FormatFloat(v, 'f', 0, 64) + " s"
	}
	return strconv.FormatFloat(v, 'g', 4, 64) + " s"
}

// Latency formats a latency with three significant digits.
func Latency(nanos int64) string {
	v, unit := inLatencyUnit(float64(nanos))
	switch {
	case v >= 100:
		return fmt.Sprintf("%.0f %s", v, unit)
	case v >= 10:
		return fmt.Sprintf("%.1f %s", v, unit)
	}
	return fmt.Sprintf("%.2f %s", v, unit)
}

// ShortLatency formats a latency as an axis label, without trailing zeros.
func ShortLatency(nanos float64) string {
	v, unit := inLatencyUnit(math.Round(nanos)) // a power of ten may have a floating-point error
	return strconv.FormatFloat(v, 'g', 3, 64) + " " + unit
}

func inLatencyUnit(nanos float64) (v float64, unit string) {
	switch {
	case nanos >= 1e9:
		return nanos / 1e9, "s"
	case nanos >= 1e6:
		return nanos / 1e6, "ms"
	}
	return nanos / 1e3, "µs"
}

// ShortCount formats a count as an axis label, such as "1.5 M".
func ShortCount(v float64) string {
	switch {
	case v >= 1e6:
		return strconv.FormatFloat(v/1e6, 'g', 4, 64) + " M"
	case v >= 1e3:
		return strconv.FormatFloat(v/1e3, 'g', 4, 64) + " k"
	}
	return strconv.FormatFloat(v, 'g', 4, 64)
}
