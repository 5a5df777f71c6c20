package codec

import (
	"fmt"
	"reflect"
	"strings"
)

// This file has what the tests use to compare a parser's results, and to print them.

// An outcome is what a parser returns. Every parser has three: needMore, frameOf(n) and malformed(fault).
type outcome struct {
	n     int // n is the number of bytes consumed.
	fault any // fault is nil, a Reason's word such as "bad_key", or a reply parser's error.
}

var needMore = outcome{}

func frameOf(n int) outcome       { return outcome{n: n} }
func malformed(fault any) outcome { return outcome{fault: fault} }

func (o outcome) String() string {
	switch {
	case o == needMore:
		return "need more"
	case o.fault == nil:
		return fmt.Sprintf("a frame of %d bytes", o.n)
	case o.n == 0:
		return fmt.Sprintf("malformed (%v)", o.fault)
	}
	return fmt.Sprintf("malformed (%v) with %d bytes consumed", o.fault, o.n)
}

// requestOutcome combines the results of a request parser.
func requestOutcome(n int, reason Reason) outcome {
	if reason == ReasonNone {
		return outcome{n: n}
	}
	return outcome{n: n, fault: reason.String()}
}

// replyOutcome combines the results of a reply parser.
func replyOutcome(n int, err error) outcome { return outcome{n: n, fault: err} }

// frameUnless returns the outcome that is wanted of a complete request: all of frame, unless a reason is given.
func frameUnless(reason Reason, frame []byte) outcome {
	if reason != ReasonNone {
		return malformed(reason.String())
	}
	return frameOf(len(frame))
}

// A parseCase is at most one frame, and what a parser must make of it.
type parseCase struct {
	name, in string
	want     any // want is "frame" if all of in is a frame, "need more", or an outcome's fault.
}

func (c parseCase) wantOutcome() outcome {
	switch c.want {
	case "frame":
		return frameOf(len(c.in))
	case "need more":
		return needMore
	}
	return malformed(c.want)
}

// diffFields describes the fields in which two structs differ, as in `Key is "a", want "b"`. It returns "" if
// they are equal.
func diffFields[T any](got, want T) string {
	if reflect.DeepEqual(got, want) {
		return ""
	}
	var diffs []string
	for i, field := range reflect.VisibleFields(reflect.TypeFor[T]()) {
		gotField := reflect.ValueOf(got).Field(i).Interface()
		wantField := reflect.ValueOf(want).Field(i).Interface()
		if !reflect.DeepEqual(gotField, wantField) {
			diffs = append(diffs, fmt.Sprintf("%s is %s, want %s", field.Name, showField(gotField), showField(wantField)))
		}
	}
	return strings.Join(diffs, "; ")
}

func showField(value any) string {
	switch value := value.(type) {
	case []byte:
		if value == nil {
			return "nil"
		}
		return fmt.Sprintf("%q", value)
	case Op, []string:
		return fmt.Sprintf("%q", value)
	}
	return fmt.Sprint(value)
}
