package gateway

import (
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
)

// The check of each exchange misses an optional field that no test provokes.
func TestOpenAPIHasEveryFieldOfAReply(t *testing.T) {
	doc, err := spec()
	if err != nil {
		t.Fatal(err)
	}
	for schema, body := range map[string]any{"Grant": result{}, "Problem": problem{}} {
		for _, field := range reflect.VisibleFields(reflect.TypeOf(body)) {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if doc.Components.Schemas[schema].Value.Properties[name] == nil {
				t.Errorf("openapi.json: %s lacks %q, the field %s of %T", schema, name, field.Name, body)
			}
		}
	}
}

func TestReasonComesFirst(t *testing.T) {
	const reason, shownByGuzzle = "the token does not hold exactly these keys", 120
	w := httptest.NewRecorder()
	notHeld.because(reason).write(w)
	if shown := w.Body.String()[:shownByGuzzle]; !strings.Contains(shown, reason) || !strings.Contains(shown, notHeld.Code) {
		t.Errorf("the body begins with %s", shown)
	}
}
