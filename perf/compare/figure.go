package main

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"
)

// figure is one measured result, optionally with a target. A figure with a Column is a cell in a table of
// the manual. One without is only printed. A target is what must not get worse, with a margin for noise.
type figure struct {
	Row    string
	Column string // includes the unit
	spread
	isCount    bool // the value is a whole number, and is printed as one
	isFootnote bool // it has no Column, but is published below the table

	target float64
	sign   string // "≤" or "≥"; empty: it has no target
}

func (f *figure) atMost(target float64)  { f.sign, f.target = "≤", target }
func (f *figure) atLeast(target float64) { f.sign, f.target = "≥", target }

func (f *figure) median() string {
	if f.isCount {
		return humanize.Comma(int64(math.Round(f.Median)))
	}
	return threeDigits(f.Median)
}

func (f *figure) String() string {
	text := strings.TrimSuffix(f.Row+", "+f.Column, ", ") + ": " + f.median()
	if f.Min != f.Max {
		text += fmt.Sprintf(" [%s %s]", threeDigits(f.Min), threeDigits(f.Max))
	}
	if f.sign == "" {
		return text
	}
	outcome := "MISSED"
	if f.sign == "≤" && f.Median <= f.target || f.sign == "≥" && f.Median >= f.target {
		outcome = "met"
	}
	return fmt.Sprintf("%s; target %s %s: %s", text, f.sign, threeDigits(f.target), outcome)
}

// figures are the results of one part of the benchmark (see parts).
type figures []*figure

// cell adds a figure to the table.
func (all *figures) cell(row, column string, value spread) *figure {
	f := &figure{Row: row, Column: column, spread: value}
	*all = append(*all, f)
	return f
}

// note adds a figure that is printed for developers, but not published.
func (all *figures) note(what string, value spread) *figure { return all.cell(what, "", value) }

// footnote adds a figure that is published below the table.
func (all *figures) footnote(what string, value spread) { all.note(what, value).isFootnote = true }

// footnotes returns a paragraph with the footnotes' medians, or nothing.
func (all figures) footnotes() string {
	text := ""
	for _, f := range all {
		if f.isFootnote {
			text += f.Row + ": " + f.median() + ".\n"
		}
	}
	if text == "" {
		return ""
	}
	return "\n" + text
}

// table returns a Markdown table of the cells' medians, with rows and columns in order of appearance.
func (all figures) table() string {
	var rows, columns []string
	medians := map[[2]string]string{}
	for _, f := range all {
		if f.Column == "" {
			continue
		}
		if !slices.Contains(rows, f.Row) {
			rows = append(rows, f.Row)
		}
		if !slices.Contains(columns, f.Column) {
			columns = append(columns, f.Column)
		}
		medians[[2]string{f.Row, f.Column}] = f.median()
	}
	if rows == nil {
		return ""
	}
	text := "| | " + strings.Join(columns, " | ") + " |\n|---" + strings.Repeat("|---:", len(columns)) + "|\n"
	for _, row := range rows {
		text += "| " + row
		for _, column := range columns {
			text += " | " + medians[[2]string{row, column}]
		}
		text += " |\n"
	}
	return text
}

// threeDigits formats v with about three significant digits.
func threeDigits(v float64) string {
	switch {
	case v == 0:
		return "0"
	case v < 10:
		return fmt.Sprintf("%.2f", v)
	case v < 100:
		return fmt.Sprintf("%.1f", v)
	}
	unit := 1.0
	for v/unit >= 1000 {
		unit *= 10
	}
	return humanize.Comma(int64(math.Round(v/unit) * unit))
}

// spread is the median of some values, with the least and the greatest.
type spread struct{ Median, Min, Max float64 }

func spreadOf(values ...float64) spread {
	sorted := slices.Sorted(slices.Values(values))
	n := len(sorted)
	return spread{(sorted[(n-1)/2] + sorted[n/2]) / 2, sorted[0], sorted[n-1]}
}
