package node

import (
	"encoding/base64"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"ticketing.example/internal/config/credentials"
	"ticketing.example/internal/config/setting"
	"ticketing.example/server/admin"
)

func TestSecretsRedactThemselves(t *testing.T) {
	const plain = "correct-horse"
	source := &credentials.Secrets{Value: setting.Secret{Text: setting.Text{Given: true, Value: plain}}}
	all, err := source.Load()
	if err != nil {
		t.Fatal(err)
	}
	first, err := source.First()
	if err != nil || string(first) != plain {
		t.Fatalf("First: %q, %v", string(first), err)
	}
	encodings := []string{plain, fmt.Sprintf("%x", plain), fmt.Sprint([]byte(plain)), base64.StdEncoding.EncodeToString([]byte(plain))}
	for _, value := range []any{source, source.Value, all, first, Config{AdminToken: first}, admin.Config{Token: first}} {
		var out strings.Builder
		slog.New(slog.NewTextHandler(&out, nil)).Info("", "value", value)
		slog.New(slog.NewJSONHandler(&out, nil)).Info("", "value", value)
		fmt.Fprintf(&out, "%v %+[1]v %#[1]v %[1]s %[1]q %[1]x %[1]d", value)
		for _, leak := range encodings {
			if strings.Contains(out.String(), leak) {
				t.Errorf("%T leaks the secret: %s", value, &out)
			}
		}
	}
}
