package admin

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
)

// This file reads the body of a change.

const maxChangeBytes = 4 << 10

var errNotOneObject = errors.New("the body must be one JSON object")

// decodeChange decodes the body of a change, which must have the required members. If it returns false, it has written
// the error response.
func decodeChange(w http.ResponseWriter, r *http.Request, body any, required ...string) bool {
	if err := readChange(r, body, required...); err != nil {
		writeError(w, http.StatusBadRequest, err.Error())
		return false
	}
	return true
}

// readChange decodes the JSON body of a POST request into a struct.
func readChange(r *http.Request, into any, required ...string) error {
	body, err := readBody(r)
	if err != nil {
		return err
	}
	return parseChange(body, into, required...)
}

// readEmptyChange checks the body of a change that has no members: it must be blank, or an empty object.
func readEmptyChange(r *http.Request) error {
	body, err := readBody(r)
	if err != nil || len(bytes.TrimSpace(body)) == 0 {
		return err
	}
	return parseChange(body, &struct{}{})
}

func readBody(r *http.Request) ([]byte, error) {
	body, err := io.ReadAll(io.LimitReader(r.Body, maxChangeBytes+1))
	if err != nil {
		return nil, fmt.Errorf("reading the body: %w", err)
	}
	if len(body) > maxChangeBytes {
		return nil, fmt.Errorf("the body has more than %d bytes", maxChangeBytes)
	}
	return body, nil
}

// parseChange needs version 2 of package json. The first ignores case, lets the last duplicate win and replaces bad
// Unicode, so it could free other keys than the caller meant.
func parseChange(body []byte, into any, required ...string) error {
	err := json.Unmarshal(body, into, json.RejectUnknownMembers(true))
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](err); ok {
		return explainSyntax(syntax, body)
	}
	if meaning, ok := errors.AsType[*json.SemanticError](err); ok {
		return explainMeaning(meaning, into)
	}
	if err != nil {
		return err
	}
	return requireMembers(body, required)
}

// requireMembers looks at the body itself, because in the struct a missing token looks like the 0 of a reserved key.
func requireMembers(body []byte, names []string) error {
	var members map[string]any
	if err := json.Unmarshal(body, &members); err != nil {
		return err
	}
	for _, name := range names {
		if members[name] == nil {
			return fmt.Errorf("%q is required", name)
		}
	}
	if members == nil { // the body is null
		return errNotOneObject
	}
	return nil
}

// explainSyntax and explainMeaning reword the errors of package json, which name Go's packages and types.
func explainSyntax(err *jsontext.SyntacticError, body []byte) error {
	member := err.JSONPointer.LastToken()
	switch {
	case err.Err == jsontext.ErrDuplicateName:
		return fmt.Errorf("%q is given twice", member)
	case member != "" && jsontext.Value(body).IsValid(jsontext.AllowInvalidUTF8(true)):
		return fmt.Errorf("%q must be valid UTF-8", member)
	}
	return fmt.Errorf("%w: %v, at byte %d", errNotOneObject, err.Err, err.ByteOffset)
}

func explainMeaning(err *json.SemanticError, into any) error {
	member := err.JSONPointer.LastToken()
	switch {
	case err.JSONPointer == "":
		return errNotOneObject
	case err.Err == json.ErrUnknownName && len(memberNames(into)) == 0:
		return fmt.Errorf("%q is unknown: the object must be empty", member)
	case err.Err == json.ErrUnknownName:
		return fmt.Errorf("%q is unknown: must be one of %s", member, strings.Join(memberNames(into), ", "))
	}
	return fmt.Errorf("%q must be %s", member, valueRules[err.GoType.Kind()])
}

// valueRules has a row for each kind of field in the changes of package api.
var valueRules = map[reflect.Kind]string{
	reflect.String: "a string",
	reflect.Bool:   "true or false",
	reflect.Int:    "an integer",
	reflect.Uint32: "a positive integer",
	reflect.Uint64: "a fencing token, in quotes",
}

func memberNames(change any) (names []string) {
	for field := range reflect.TypeOf(change).Elem().Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		names = append(names, name)
	}
	return names
}
