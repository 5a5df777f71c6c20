package main

import (
	"fmt"
	"strings"
)

// finding is one figure of a part that needs no table layout of its own.
type finding struct {
	What  string  `json:"what"`
	Value spread  `json:"value"`
	Bound float64 `json:"bound,omitempty"` // the target; 0: there is none
	Least bool    `json:"least,omitempty"` // the bound is a minimum
}

// findings makes a part of a function. The part's table has its name.
func findings(name string, measure func(*options) ([]finding, error)) func(*options, *result) error {
	return func(o *options, r *result) error {
		all, err := measure(o)
		if all == nil { // left out: its table stays
			return err
		}
		if r.Findings == nil {
			r.Findings = map[string][]finding{}
		}
		r.Findings[name] = all
		o.say("%s", findingTable(all))
		return err
	}
}

func findingTable(all []finding) string {
	var b strings.Builder
	header(&b, "", "measured", "target")
	for _, f := range all {
		t, verdict := target{bound: f.Bound, have: f.Value.Median, least: f.Least}, ""
		if f.Bound != 0 {
			verdict = map[bool]string{false: "≤ ", true: "≥ "}[f.Least] + t.text(f.Bound) + map[bool]string{false: ", missed"}[t.met()]
		}
		value := fmt.Sprintf("**%.2f**", f.Value.Median)
		if f.Value.Min != f.Value.Max {
			value += fmt.Sprintf(" [%.2f %.2f]", f.Value.Min, f.Value.Max)
		}
		table(&b, f.What, value, verdict)
	}
	return b.String()
}

// race measures subjects under one workload in turns, relative to the first.
func race(o *options, w workload, subjects ...subject) ([]figures, error) {
	var all []*contestant
	for i, s := range subjects {
		all = append(all, &contestant{id: fmt.Sprint(i), open: opener(o, s, w)})
	}
	if err := compete(o, all); err != nil {
		return nil, err
	}
	return figuresOf(all, "0"), nil
}
