package setting

import (
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"
)

// Count is an integer setting, whose field has a struct tag such as range:"1..256".
type Count int

// Decode implements kong.MapperValue.
func (c *Count) Decode(ctx *kong.DecodeContext) error {
	return Decode(ctx, func(given, allowed string) bool {
		low, high := Bounds(allowed, strconv.Atoi)
		n, err := strconv.Atoi(given)
		*c = Count(n)
		return err == nil && low <= n && n <= high
	})
}

// Span is a duration setting, with a range tag such as "0s..5m".
type Span time.Duration

// Decode implements kong.MapperValue.
func (s *Span) Decode(ctx *kong.DecodeContext) error {
	return Decode(ctx, func(given, allowed string) bool {
		low, high := Bounds(allowed, time.ParseDuration)
		d, err := ParseDuration(given)
		*s = Span(d)
		return err == nil && low <= d && d <= high
	})
}

// Seconds is a duration that the protocol carries in whole seconds: it is rounded up
// before it is compared with its range.
type Seconds time.Duration

// Decode implements kong.MapperValue.
func (s *Seconds) Decode(ctx *kong.DecodeContext) error {
	return Decode(ctx, func(given, allowed string) bool {
		low, high := Bounds(allowed, time.ParseDuration)
		d, err := ParseDuration(given)
		if err != nil || d < 0 || d > high {
			return false
		}
		*s = Seconds(d)
		return s.Whole() >= low
	})
}

// Whole rounds the duration up to whole seconds.
func (s Seconds) Whole() time.Duration {
	return (time.Duration(s) + time.Second - 1).Truncate(time.Second)
}

// OptionalSeconds are Seconds whose default depends on other flags.
type OptionalSeconds struct {
	Given bool
	Value Seconds
}

// Decode implements kong.MapperValue.
func (s *OptionalSeconds) Decode(ctx *kong.DecodeContext) error {
	s.Given = true
	return s.Value.Decode(ctx)
}

// Word is an enumeration, with a range tag such as "text/json".
type Word string

// Decode implements kong.MapperValue.
func (w *Word) Decode(ctx *kong.DecodeContext) error {
	return Decode(ctx, func(given, allowed string) bool {
		words := strings.Split(allowed, "/")
		i := slices.IndexFunc(words, func(one string) bool { return strings.EqualFold(one, given) })
		if i >= 0 {
			*w = Word(words[i])
		}
		return i >= 0
	})
}

// Toggle is a boolean setting.
type Toggle bool

// IsBool lets the flag stand without a value.
func (t *Toggle) IsBool() bool { return true }

// Decode implements kong.MapperValue.
func (t *Toggle) Decode(ctx *kong.DecodeContext) error {
	if ctx.Scan.Peek().Type != kong.FlagValueToken {
		*t = true
		return nil
	}
	return Decode(ctx, func(given, _ string) bool {
		b, err := strconv.ParseBool(given)
		*t = Toggle(b)
		return err == nil
	})
}

// Text is a string setting that distinguishes empty from unset.
type Text struct {
	Given bool
	Value string
}

// Decode implements kong.MapperValue.
func (t *Text) Decode(ctx *kong.DecodeContext) error {
	return Decode(ctx, func(given, _ string) bool {
		*t = Text{Given: true, Value: given}
		return true
	})
}

// HostPort is an address. It may be empty when it has the tag "empty".
type HostPort string

// Decode implements kong.MapperValue.
func (h *HostPort) Decode(ctx *kong.DecodeContext) error {
	return Decode(ctx, func(given, _ string) bool {
		*h = HostPort(given)
		if given == "" {
			return ctx.Value.Tag.Has("empty")
		}
		_, port, err := net.SplitHostPort(given)
		if err != nil {
			return false
		}
		_, err = strconv.ParseUint(port, 10, 16)
		return err == nil
	})
}

// Connectable reports whether h has a specific host and port, unlike a wildcard listen address.
func (h HostPort) Connectable() bool {
	host, port, err := net.SplitHostPort(string(h))
	ip := net.ParseIP(host)
	return err == nil && host != "" && (ip == nil || !ip.IsUnspecified()) && strings.Trim(port, "0") != ""
}

// Servers is a comma-separated list of addresses to connect to.
type Servers string

// List returns the addresses.
func (s Servers) List() []string { return List(string(s)) }

// Decode implements kong.MapperValue.
func (s *Servers) Decode(ctx *kong.DecodeContext) error {
	return Decode(ctx, func(given, _ string) bool {
		*s = Servers(given)
		return s.Valid()
	})
}

// Valid reports whether s has only addresses with a host and a port, and no duplicates.
func (s Servers) Valid() bool {
	all := s.List()
	for i, addr := range all {
		if !isServerAddress(addr) || slices.Contains(all[:i], addr) {
			return false
		}
	}
	return true
}

// isServerAddress reports whether addr has a plausible host, and a port other than 0.
func isServerAddress(addr string) bool {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host == "" || strings.ContainsAny(host, " \t\"'/;") {
		return false
	}
	n, err := strconv.ParseUint(port, 10, 16)
	return err == nil && n != 0
}

// NodeName is the name of a node. It is also used in file names.
type NodeName string

// Decode implements kong.MapperValue.
func (n *NodeName) Decode(ctx *kong.DecodeContext) error {
	return Decode(ctx, func(given, _ string) bool {
		*n = NodeName(given)
		return n.Valid()
	})
}

const maxNodeNameLen = 64

// Valid reports whether n has 1 to 64 letters, digits and . _ -, and does not begin with . or -.
func (n NodeName) Valid() bool {
	if n == "" || len(n) > maxNodeNameLen || n[0] == '.' || n[0] == '-' {
		return false
	}
	return strings.Trim(string(n), "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-") == ""
}
