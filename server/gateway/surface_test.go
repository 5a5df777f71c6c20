package gateway

import (
	"fmt"
	"slices"
	"testing"

	"ticketing.example/internal/test/compat"
)

// The other tests check each exchange against the OpenAPI document, so it stands for the API.
func TestSurfaceOfHTTP(t *testing.T) {
	doc, err := spec()
	if err != nil {
		t.Fatal(err)
	}
	var facts []string
	for path, item := range doc.Paths.Map() {
		for method, op := range item.Operations() {
			facts = append(facts, fmt.Sprint(method, " ", path, " ", op.OperationID))
		}
	}
	for path, op := range operations {
		for _, field := range op.fields {
			facts = append(facts, fmt.Sprint(path, " takes ", field, ", required: ", slices.Contains(op.required, field)))
		}
	}
	for name, schema := range doc.Components.Schemas {
		for field, property := range schema.Value.Properties {
			facts = append(facts, fmt.Sprint(name, ".", field, " ", property.Value.Type.Slice()))
			for _, value := range property.Value.Enum {
				facts = append(facts, fmt.Sprint(name, ".", field, " = ", value))
			}
		}
	}
	compat.Check(t, "http", facts)
}
