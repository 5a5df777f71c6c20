// Package setting defines the types of the program's flags and environment variables, for the kong parser.
//
// It owns the syntax of values and of environment files, and the wording of their errors. The commands use the types
// in their structs. The package reads no file and no variable.
//
// These struct tags of a flag affect its parsing:
//
//   - range describes the allowed values in --help, docs/reference/cli.md and errors. Count, Span, Seconds and Word,
//     and the types that wrap them or call Bounds, also validate against it. For the others it is only text.
//   - advice is added to the error for a value that is out of range.
//   - empty allows an empty HostPort.
//   - placeholder TEXT means that the value is not trimmed, and must be UTF-8.
//   - placeholder FILE or DIR refuses the contents of a PEM file (pasted.go). DIR also refuses a value that has
//     quotes or white space around it, or begins with ~/.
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
	Value   string // quoted; empty to omit the value, as for a secret
	Problem string // why, or what is allowed
	Advice  string // optional
	Machine bool   // the value is valid, but this machine cannot support it
}

// Refuse returns an Error that includes the value.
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

// maxShownBytes truncates a value in an error: enough to recognize it, on one line.
const maxShownBytes = 100

// displayName returns the name of a flag or argument in errors. It includes a flag's environment variable,
// wherever the value came from.
func displayName(value *kong.Value) string {
	switch {
	case value.Flag == nil:
		return strings.ToUpper(value.Name)
	case len(value.Flag.Envs) == 0:
		return "--" + value.Flag.Name
	}
	return value.Flag.Envs[0] + " (--" + value.Flag.Name + ")"
}

// The placeholder of a flag or an argument says what kind of value it takes, and so how that is checked.

func isLiteralText(value *kong.Value) bool  { return value.Tag.PlaceHolder == "TEXT" }
func namesFile(value *kong.Value) bool      { return value.Tag.PlaceHolder == "FILE" }
func namesDirectory(value *kong.Value) bool { return value.Tag.PlaceHolder == "DIR" }
func namesPath(value *kong.Value) bool      { return namesFile(value) || namesDirectory(value) }

// Decode reads a flag's value, and passes it to parse with the flag's range tag. If parse returns false,
// Decode returns an Error that says what is allowed. Text that looks like another flag, as in "--loops -5",
// is rejected.
func Decode(ctx *kong.DecodeContext, parse func(text, allowed string) bool) error {
	allowed := ctx.Value.Tag.Get("range")
	if ctx.Scan.Peek().IsEOL() {
		return &Error{Name: displayName(ctx.Value), Problem: "has no value: must be " + allowed}
	}
	token, err := ctx.Scan.PopValue(ctx.Value.Name)
	looksLikeFlag := err != nil
	given := fmt.Sprint(token.Value)
	if namesPath(ctx.Value) && isPEM(given) {
		return refusePEM(displayName(ctx.Value))
	}
	isSecret := ctx.Value.Target.Type() == reflect.TypeFor[Secret]()
	if isSecret && looksLikeFlag { // a random secret may look like a flag, and must not be shown
		advice := "if the secret begins with a dash, write --" + ctx.Value.Name + "=SECRET"
		return &Error{Name: displayName(ctx.Value), Problem: "has no value: must be " + allowed + "; " + advice}
	}
	text := trimValue(given)
	if isSecret || isLiteralText(ctx.Value) {
		text = given
	}
	// Refuse instead of trimming or expanding: a directory with the literal name may hold data from an
	// earlier start.
	if namesDirectory(ctx.Value) && (text != given || strings.HasPrefix(text, "~/")) {
		return Refuse(displayName(ctx.Value), given, "the quotes, white space or ~ would be part of the directory's name: remove them, or write ./NAME/ if they are meant")
	}
	if isLiteralText(ctx.Value) && !utf8.ValidString(given) {
		return Refuse(displayName(ctx.Value), given, notUTF8)
	}
	if !looksLikeFlag && parse(text, allowed) {
		return nil
	}
	refused := Refuse(displayName(ctx.Value), given, "must be "+allowed)
	if _, numberErr := strconv.ParseFloat(given, 64); numberErr == nil && isDurationRange(allowed) {
		refused.Problem = "the unit is missing, as in " + given + "s; " + refused.Problem
	} else if _, durationErr := ParseDuration(text); durationErr != nil && isDurationRange(allowed) {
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
	given := fmt.Sprint(token.Value)
	if namesPath(ctx.Value) && isPEM(given) {
		return refusePEM(displayName(ctx.Value))
	}
	if err != nil {
		return err
	}
	if !utf8.ValidString(given) && !ctx.Value.Passthrough && !namesFile(ctx.Value) {
		return Refuse(displayName(ctx.Value), given, notUTF8)
	}
	target.SetString(given)
	return nil
}

// isDurationRange reports whether a range tag is like "1s..5m".
func isDurationRange(allowed string) bool {
	low, _, _ := strings.Cut(allowed, "..")
	_, err := time.ParseDuration(low)
	return err == nil && low != "0"
}

// Bounds parses a range tag "low..high". It panics on a malformed tag.
func Bounds[T any](allowed string, parse func(string) (T, error)) (low, high T) {
	first, second, ok := strings.Cut(allowed, "..")
	low, err1 := parse(first)
	high, err2 := parse(second)
	if !ok || err1 != nil || err2 != nil {
		panic("not a range: " + allowed)
	}
	return low, high
}
