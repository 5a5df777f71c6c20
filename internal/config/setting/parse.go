package setting

import (
	"regexp"
	"strconv"
	"strings"
	"time"
)

// trimValue removes the white space and quotes that environment files leave around a value.
func trimValue(text string) string {
	text = strings.TrimSpace(text)
	if n := len(text); n >= 2 && text[0] == text[n-1] && (text[0] == '"' || text[0] == '\'') {
		return strings.TrimSpace(text[1 : n-1])
	}
	return text
}

// List splits a comma-separated list. Spaces may surround its items.
func List(text string) []string {
	items := strings.Split(text, ",")
	for i := range items {
		items[i] = strings.TrimSpace(items[i])
	}
	return items
}

var durationTerm = regexp.MustCompile(`([0-9.]+) *([A-Za-z]+) *`)

// ParseDuration is time.ParseDuration with days, weeks, spelled-out units and upper case.
func ParseDuration(text string) (time.Duration, error) {
	return time.ParseDuration(durationTerm.ReplaceAllStringFunc(text, func(term string) string {
		parts := durationTerm.FindStringSubmatch(term)
		number, unit := parts[1], strings.ToLower(parts[2])
		n, err := strconv.ParseFloat(number, 64)
		if err != nil || parts[2] == "M" { // "M" could mean minutes or months, so let it fail
			return term
		}
		switch strings.TrimSuffix(unit, "s") {
		case "sec", "second", "min", "minute", "hr", "hour":
			unit = unit[:1]
		case "d", "day":
			number, unit = strconv.FormatFloat(24*n, 'f', -1, 64), "h"
		case "w", "week":
			number, unit = strconv.FormatFloat(7*24*n, 'f', -1, 64), "h"
		}
		return number + unit
	}))
}
