// Package setting has the types of the program's settings: flags and environment
// variables, as kong reads them.
//
// It owns what a value may look like and how an error names it. The commands use the
// types in their structs. The package reads no file and no variable.
//
// Each type checks its value against the flag's range tag, the same text that --help
// and docs/reference/cli.md show, so that what is promised and what is checked cannot
// differ.
package setting

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/alecthomas/kong"
)

// Error names a setting whose value is not allowed.
type Error struct {
	Name    string // "MAX_KEYS (--max-keys)"
	Value   string // quoted; empty: not told, as of a secret
	Problem string // why, or what is allowed
	Advice  string // what to do instead; empty: none
	Machine bool   // the value is allowed, and this machine cannot do it
}

// Refuse returns an Error that tells the value.
func Refuse(name, value, problem string) *Error {
	return &Error{Name: name, Value: strconv.Quote(value), Problem: problem}
}

func (e *Error) Error() string {
	if e.Value == "" {
		return e.Name + " " + e.Problem
	}
	value := e.Value
	if len(value) > maxShownBytes {
		value = strings.ToValidUTF8(value[:maxShownBytes], "") + "...\""
	}
	text := e.Name + " is " + value + ": " + e.Problem
	if e.Advice != "" {
		text += "; " + e.Advice
	}
	return text
}

// maxShownBytes is how many bytes of a refused value an error shows: enough to
// find it again, and one line.
const maxShownBytes = 100

// displayName is what errors call a flag or an argument: a flag by its variable too, whichever
// of them the value came from.
func displayName(value *kong.Value) string {
	switch {
	case value.Flag == nil:
		return strings.ToUpper(value.Name)
	case len(value.Flag.Envs) == 0:
		return "--" + value.Flag.Name
	}
	return value.Flag.Envs[0] + " (--" + value.Flag.Name + ")"
}

// Decode hands the given text to parse; its false means that the range tag is
// not kept. What looks like another flag is no value, as in "--loops -5".
func Decode(ctx *kong.DecodeContext, parse func(text, allowed string) bool) error {
	allowed := ctx.Value.Tag.Get("range")
	if ctx.Scan.Peek().IsEOL() {
		return &Error{Name: displayName(ctx.Value), Problem: "has no value: must be " + allowed}
	}
	token, err := ctx.Scan.PopValue(ctx.Value.Name)
	given := fmt.Sprint(token.Value)
	text := trimValue(given)
	if ctx.Value.Target.Type() == reflect.TypeFor[Secret]() || ctx.Value.Tag.PlaceHolder == "TEXT" {
		text = given
	}
	// A directory of the literal name may hold data from an earlier start.
	if ctx.Value.Tag.PlaceHolder == "DIR" && (text != given || strings.HasPrefix(text, "~/")) {
		return Refuse(displayName(ctx.Value), given, "the quotes, white space or ~ would be part of the directory's name: remove them, or write ./NAME/ if they are meant")
	}
	if ctx.Value.Tag.PlaceHolder == "TEXT" && !utf8.ValidString(given) {
		return Refuse(displayName(ctx.Value), given, notUTF8)
	}
	if err == nil && parse(text, allowed) {
		return nil
	}
	refused := Refuse(displayName(ctx.Value), given, "must be "+allowed)
	if _, isNumber := strconv.ParseFloat(given, 64); isNumber == nil && isDurationRange(allowed) {
		refused.Problem = "the unit is missing, as in " + given + "s; " + refused.Problem
	} else if _, err := parseDuration(text); err != nil && isDurationRange(allowed) {
		refused.Problem += "; the units are ms, s, m, h, d and w"
	} else {
		refused.Advice = ctx.Value.Tag.Get("advice")
	}
	return refused
}

const notUTF8 = "must be UTF-8"

// DecodeVerbatim replaces kong's decoder of strings, which turns bytes that are not UTF-8 into U+FFFD.
// The words of a command and the names of files are passed on as they are. Anything else may end up
// in JSON, and so must be UTF-8.
func DecodeVerbatim(ctx *kong.DecodeContext, target reflect.Value) error {
	token, err := ctx.Scan.PopValue("string")
	if err != nil {
		return err
	}
	given := fmt.Sprint(token.Value)
	if !utf8.ValidString(given) && !ctx.Value.Passthrough && ctx.Value.Tag.PlaceHolder != "FILE" {
		return Refuse(displayName(ctx.Value), given, notUTF8)
	}
	target.SetString(given)
	return nil
}

// isDurationRange reports whether a range tag is one of durations.
func isDurationRange(allowed string) bool {
	low, _, _ := strings.Cut(allowed, "..")
	_, err := time.ParseDuration(low)
	return err == nil && low != "0"
}

// Bounds splits a range tag. It panics when the tag is no range: a mistake in
// this program, which every start of it would show.
func Bounds[T any](allowed string, parse func(string) (T, error)) (low, high T) {
	first, second, ok := strings.Cut(allowed, "..")
	low, err1 := parse(first)
	high, err2 := parse(second)
	if !ok || err1 != nil || err2 != nil {
		panic("not a range: " + allowed)
	}
	return low, high
}
