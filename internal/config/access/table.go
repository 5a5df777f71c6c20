package access

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"

	"ticketing.example/codec"
	"ticketing.example/internal/config/quota"
)

// table is a decoded TOML table of ACCESS_FILE. It keeps the source text, so that errors can have line
// numbers.
type table struct {
	text   []byte   // the whole file
	path   []string // the table's dotted key
	fields map[string]any
}

// errorf returns an error about a field, or about the table if it lacks that field.
func (t table) errorf(field, format string, args ...any) error {
	return fmt.Errorf("line %d: %s", lineOf(t.text, append(slices.Clip(t.path), field)), fmt.Sprintf(format, args...))
}

// lineOf returns the number of the first line whose key shares the longest prefix with path.
func lineOf(text []byte, path []string) (line int) {
	var parser unstable.Parser
	var header []string
	most := -1
	for parser.Reset(text); parser.NextExpression(); {
		e := parser.Expression()
		var key []string
		var at unstable.Range
		for parts := e.Key(); parts.Next(); {
			key, at = append(key, string(parts.Node().Data)), parts.Node().Raw
		}
		if e.Kind == unstable.KeyValue {
			key = slices.Concat(header, key)
		} else {
			header = key
		}
		common := 0
		for common < min(len(key), len(path)) && key[common] == path[common] {
			common++
		}
		if common > most {
			most, line = common, parser.Shape(at).Start.Line
		}
	}
	return line
}

// checkKeyCount refuses a file with too many TOML keys, because decoding time is quadratic in their number.
// Each part of a dotted key counts. Syntax errors are left to the decoder.
func checkKeyCount(text []byte) error {
	var parser unstable.Parser
	keys := 0
	var count func(*unstable.Node) error
	count = func(n *unstable.Node) error {
		if n.Kind == unstable.Key {
			keys++
			if keys > maxTOMLKeys {
				return fmt.Errorf("line %d: more than %d keys: a file may have at most %d secrets and %d quotas",
					parser.Shape(n.Raw).Start.Line, maxTOMLKeys, maxSecrets, quota.MaxPrefixes)
			}
		}
		for children := n.Children(); children.Next(); {
			if err := count(children.Node()); err != nil {
				return err
			}
		}
		return nil
	}
	for parser.Reset(text); parser.NextExpression(); {
		if err := count(parser.Expression()); err != nil {
			return err
		}
	}
	return nil
}

func (t table) checkFields(fields ...string) error {
	for _, field := range slices.Sorted(maps.Keys(t.fields)) {
		if !slices.Contains(fields, field) {
			return t.errorf(field, "unknown field %.40q: must be one of %s", field, strings.Join(fields, ", "))
		}
	}
	return nil
}

func (t table) child(field string) (table, error) {
	fields, ok := t.fields[field].(map[string]any)
	if !ok && t.fields[field] != nil {
		return table{}, t.errorf(field, `%.40q must be a table, as in [users.NAME] and [quotas."PREFIX"]`, field)
	}
	return table{t.text, append(slices.Clip(t.path), field), fields}, nil
}

// each calls f for the tables within a field, by ascending name.
func (t table) each(field string, f func(name string, t table) error) error {
	all, err := t.child(field)
	for _, name := range slices.Sorted(maps.Keys(all.fields)) {
		one, err := all.child(name)
		if err == nil {
			err = f(name, one)
		}
		if err != nil {
			return err
		}
	}
	return err
}

func (t table) limit(field string, least int64) (int, error) {
	const most = 1_000_000_000
	n, ok := t.fields[field].(int64)
	switch {
	case t.fields[field] == nil:
		return quota.Unlimited, nil
	case !ok || n < least || n > most:
		return 0, t.errorf(field, "%s is %#v: must be a whole number in %d..%d, or left out for no limit", field, t.fields[field], least, most)
	}
	return int(n), nil
}

func (t table) prefixes() (all []string, err error) {
	list, _ := t.fields["prefixes"].([]any)
	for _, item := range list {
		if prefix, ok := item.(string); ok {
			if err := t.checkPrefix("prefixes", prefix); err != nil {
				return nil, err
			}
			all = append(all, prefix)
		}
	}
	if len(all) == 0 || len(all) != len(list) || len(all) > quota.MaxPrefixes {
		return nil, t.errorf("prefixes", `prefixes must be a list of 1..%d strings, such as ["billing/"]; [""] allows all keys`, quota.MaxPrefixes)
	}
	return all, nil
}

func (t table) checkPrefix(field, prefix string) error {
	switch {
	case prefix != "" && !codec.CheckKey(prefix):
		return t.errorf(field, "no key can begin with %.140q: a prefix must be at most %d bytes without spaces or line breaks", prefix, codec.MaxKey)
	case strings.HasSuffix(prefix, "*"):
		return t.errorf(field, "%q is a pattern: write the prefix without *", prefix)
	}
	return nil
}
