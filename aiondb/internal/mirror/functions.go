package mirror

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// Overload is a function as pg_proc shows it.
type Overload struct {
	ArgumentTypes []string // OIDs
	Body          string
}

// functions follows the functions of the catalog, by their names without the schema.
//
// DROP FUNCTION logs only a name, so a recovery drops all overloads and their privileges. A round therefore asks the
// live server which of them are left, and creates those again.
type functions map[string]*family

// family is the functions whose names differ at most in the schema.
type family struct {
	overloads  []function
	privileges []format.Payload // grants and revocations, in their order
}

type function struct {
	Name   string `json:"name"`
	Body   string `json:"body"`
	Params []struct {
		Type    json.RawMessage `json:"data_type"`
		Written string          `json:"raw_type_name"`
	} `json:"params"`

	record format.Payload
}

// typeOIDs has the types whose OID in pg_proc is certain, by their names in the catalog.
var typeOIDs = map[string]string{`"Boolean"`: "16", `"Blob"`: "17", `"BigInt"`: "20", `"Int"`: "23", `"Text"`: "25",
	`"Real"`: "700", `"Double"`: "701", `"Date"`: "1082", `"Time"`: "1083", `"Timestamp"`: "1114", `"TimestampTz"`: "1184",
	`"Interval"`: "1186", `"Numeric"`: "1700", `"Uuid"`: "2950", `"Jsonb"`: "3802"}

func (f function) signature() string {
	var types []string
	for _, p := range f.Params {
		types = append(types, string(p.Type)+p.Written)
	}
	return strings.ToLower(fmt.Sprint(f.Name, types))
}

func (f function) matches(o Overload) bool {
	same := f.Body == o.Body && len(f.Params) == len(o.ArgumentTypes)
	for i := 0; same && i < len(f.Params); i++ {
		oid, certain := typeOIDs[string(f.Params[i].Type)]
		same = !certain || oid == o.ArgumentTypes[i]
	}
	return same
}

func familyName(name string) string {
	return strings.ToLower(name[strings.LastIndexByte(name, '.')+1:])
}

func (fs functions) of(name string) *family {
	if name = familyName(name); fs[name] == nil {
		fs[name] = &family{}
	}
	return fs[name]
}

// apply takes a transaction of the catalog. For one of a live server, it keeps and returns the names that may have
// overloads left.
func (fs functions) apply(t *transaction, live bool) (doubtful []string) {
	for _, p := range t.changes {
		switch p.Kind() { //nolint:exhaustive // others do not concern functions
		case format.CreateFunction:
			if f := (function{record: p.Payload}); json.Unmarshal(p.Text(), &f) == nil {
				all := fs.of(f.Name)
				replaced := func(other function) bool { return other.signature() == f.signature() }
				all.overloads = append(slices.DeleteFunc(all.overloads, replaced), f)
			}
		case format.Grant, format.Revoke:
			var d struct {
				Target struct {
					Function struct{ Name struct{ Name string } }
				}
			}
			if json.Unmarshal(p.Text(), &d) == nil && d.Target.Function.Name.Name != "" {
				all := fs.of(d.Target.Function.Name.Name)
				all.privileges = append(all.privileges, p.Payload)
			}
		case format.DropFunction:
			if named := fs.named(string(p.Text())); live && len(named) > 1 {
				doubtful = append(doubtful, named[0].Name)
			} else {
				fs.keep(string(p.Text()), nil)
			}
		}
	}
	return doubtful
}

func (fs functions) named(name string) []function {
	return slices.DeleteFunc(slices.Clone(fs.of(name).overloads),
		func(f function) bool { return !strings.EqualFold(f.Name, name) })
}

// keep replaces the overloads of a name. The privileges end with the last one.
func (fs functions) keep(name string, left []function) {
	all := fs.of(name)
	named := func(f function) bool { return strings.EqualFold(f.Name, name) }
	all.overloads = append(slices.DeleteFunc(all.overloads, named), left...)
	if len(left) == 0 {
		all.privileges = slices.DeleteFunc(all.privileges, func(p format.Payload) bool { return concerns(p, name) })
	}
	if len(all.overloads) == 0 {
		delete(fs, familyName(name))
	}
}

// concerns reports whether a privilege of a family is for the functions with a name.
func concerns(privilege format.Payload, name string) bool {
	var d struct {
		Target struct {
			Function struct{ Name struct{ Schema string } }
		}
	}
	_ = json.Unmarshal(privilege.Text(), &d) // it has been read before
	schema := func(s string) string { return strings.TrimPrefix(strings.ToLower(s), "public") }
	return schema(d.Target.Function.Name.Schema) == schema(name[:max(strings.LastIndexByte(name, '.'), 0)])
}

// restoreOverloads adds a transaction that creates the overloads which a recovery would drop by mistake.
func (c *collector) restoreOverloads(ask func(name string) ([]Overload, error)) error {
	for ; len(c.doubtful) > 0; c.doubtful = c.doubtful[1:] {
		name := c.doubtful[0]
		live, err := ask(name)
		if err != nil {
			return fmt.Errorf("list the overloads of the function %s: %w", name, err)
		}
		var left []function
		t := &transaction{id: rebuildID}
		add := func(p format.Payload) {
			p = bytes.Clone(p)
			p.SetHead(p.Kind(), rebuildID)
			t.changes = append(t.changes, change{Payload: p})
		}
		for _, f := range slices.Backward(c.functions.named(name)) { // among equal ones, the newer is likelier to stay
			if i := slices.IndexFunc(live, f.matches); i >= 0 {
				left, live = slices.Insert(left, 0, f), slices.Delete(live, i, i+1)
			}
		}
		for _, f := range left {
			add(f.record)
		}
		c.functions.keep(name, left)
		for _, p := range c.functions.of(name).privileges {
			if concerns(p, name) {
				add(p)
			}
		}
		c.ready[format.Catalog] = append(c.ready[format.Catalog], t)
	}
	return nil
}
