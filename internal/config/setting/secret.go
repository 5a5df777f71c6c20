package setting

import (
	"fmt"
	"io"
)

const redacted = "[redacted]"

// Secret is a Text that redacts itself in fmt, log/slog and encoding/json.
type Secret struct{ Text }

// Format implements fmt.Formatter for every verb.
func (Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, redacted) }

// MarshalText implements encoding.TextMarshaler.
func (Secret) MarshalText() ([]byte, error) { return []byte(redacted), nil }
