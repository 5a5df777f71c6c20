package report

import "strconv"

// Seconds formats a time as an axis label.
func Seconds(v float64) string {
	if v >= 1000 { // four digits would soon need an exponent
		return strconv.FormatFloat(v, 'f', 0, 64) + " s"
	}
	return strconv.FormatFloat(v, 'g', 4, 64) + " s"
}

// ShortLatency formats a latency as an axis label, without trailing zeros.
func ShortLatency(v float64) string {
	for _, unit := range []struct {
		size float64
		name string
	}{{1e9, "s"}, {1e6, "ms"}, {1e3, "µs"}} {
		if v >= unit.size*0.999 { // 0.999 allows for floating-point error
			return strconv.FormatFloat(v/unit.size, 'g', 3, 64) + " " + unit.name
		}
	}
	return strconv.FormatFloat(v, 'g', 3, 64) + " ns"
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
