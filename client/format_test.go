package client_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"

	"ticketing.example/client"
)

// printEveryWay returns what fmt's verbs for text and the handlers of slog make of a value.
func printEveryWay(value any) []string {
	var text, json strings.Builder
	slog.New(slog.NewTextHandler(&text, nil)).Info("", "value", value)
	slog.New(slog.NewJSONHandler(&json, nil)).Info("", "value", value)
	all := []string{text.String(), json.String()}
	for verb := range strings.FieldsSeq("%v %+v %#v %s %q %x %X") {
		all = append(all, fmt.Sprintf(verb, value))
	}
	return all
}

func TestPrintingHidesTheSecret(t *testing.T) {
	var spellings []string
	for _, printed := range printEveryWay(testSecret)[2:] {
		spellings = append(spellings, strings.TrimPrefix(printed, "[]byte"))
	}
	fromFunc := func(cfg *client.Config) {
		cfg.SecretFunc = func(context.Context) ([]byte, error) { return testSecret, nil }
	}
	for _, configure := range []func(*client.Config){withSecret, fromFunc} {
		inVirtualTime(t, configure, func(r *rig) {
			if err := r.srv.Secret(testSecret); err != nil {
				t.Fatal(err)
			}
			ticket := r.mustAcquire("k")
			synctest.Wait()
			cfg := client.Config{Addrs: []string{"a:1"}, Secret: testSecret}
			for _, value := range []any{
				cfg, &cfg, []client.Config{cfg}, map[string]any{"locks": cfg}, struct{ Locks client.Config }{cfg},
				r.client, ticket, []*client.Ticket{ticket}, struct{ Locks *client.Client }{r.client}, struct{ locks *client.Client }{r.client},
			} {
				printed := strings.Join(printEveryWay(value), "\n")
				for _, spelling := range spellings {
					if strings.Contains(printed, spelling) {
						t.Errorf("a printed %T has the secret as %s", value, spelling)
					}
				}
			}
			for _, printed := range []string{fmt.Sprint(cfg), fmt.Sprint(r.client)} {
				if !strings.Contains(printed, "a:1") {
					t.Errorf("the address is missing from %.100s", printed)
				}
			}
		})
	}
}

// configWithOwnString embeds a Config, and has its own String method.
type configWithOwnString struct{ client.Config }

func (configWithOwnString) String() string { return "its own text" }

// clientWithOwnString embeds a Client, and has its own String method.
type clientWithOwnString struct{ *client.Client }

func (clientWithOwnString) String() string { return "its own text" }

func TestAnEmbeddingStructKeepsItsString(t *testing.T) {
	for _, value := range []any{configWithOwnString{}, clientWithOwnString{}} {
		for _, printed := range []string{fmt.Sprint(value), slog.AnyValue(value).Resolve().String()} {
			if printed != "its own text" {
				t.Errorf("%T is printed as %s", value, printed)
			}
		}
	}
}
