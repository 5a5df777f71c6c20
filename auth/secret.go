package auth

import (
	"fmt"
	"io"
)

const redacted = "[redacted]"

// Secret is a shared secret or an admin token. It redacts itself in fmt, log/slog and
// encoding/json, and is assignable to []byte where the value is needed.
type Secret []byte

// Format implements fmt.Formatter for every verb.
func (Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, redacted) }

// MarshalText implements encoding.TextMarshaler.
func (Secret) MarshalText() ([]byte, error) { return []byte(redacted), nil }
