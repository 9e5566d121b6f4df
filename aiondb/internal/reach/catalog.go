// Package reach follows AionDB's catalog log, and tells what a statement can write besides the table that it names:
// through triggers, rules, functions, views, defaults and foreign keys.
//
// Every doubt widens the answer. Names are compared in lowercase and without their schemas, and a word in a definition
// counts even inside a string.
package reach

import (
	"bytes"
	"encoding/json"
	"maps"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// descriptor has the fields of all kinds of definitions that matter here.
type descriptor struct {
	Name       name     `json:"name"`
	TableID    uint64   `json:"table_id"`
	Columns    []column `json:"columns"`
	PrimaryKey []uint64 `json:"primary_key"`
	Identities []any    `json:"identity_columns"`
	Checks     []struct {
		Expression string `json:"expression"`
	} `json:"check_constraints"`
	ForeignKeys []struct {
		Parent   string `json:"referenced_table"`
		OnDelete string `json:"on_delete"`
		OnUpdate string `json:"on_update"`
	} `json:"foreign_keys"`

	IndexID uint64   `json:"index_id"`
	Unique  bool     `json:"unique"`
	Keys    []column `json:"key_columns"`

	Table    string `json:"table_name"`
	Function string `json:"function_name"`
	Body     string `json:"body"`
	Query    string `json:"query_sql"`
	Target   string `json:"target_type"`
	Label    string `json:"label"`
}

type column struct {
	ID       uint64 `json:"column_id"`
	Name     string `json:"name"`
	Type     string `json:"raw_type_name"`
	Stored   any    `json:"data_type"`
	Default  string `json:"default_value"`
	Nullable *bool  `json:"nullable"`
}

// name is the name of an object. The log has either a text, or a schema and a name.
type name string

func (n *name) UnmarshalJSON(b []byte) error {
	var parts struct{ Schema, Name string }
	into := any(&parts)
	if bytes.HasPrefix(b, []byte(`"`)) {
		into = &parts.Name
	}
	err := json.Unmarshal(b, into)
	*n = name(strings.TrimPrefix(parts.Schema+"."+parts.Name, "."))
	return err
}

func (n name) schema() string { return string(n[:max(strings.IndexByte(string(n), '.'), 0)]) }

// Fold returns the form in which names are compared.
func Fold(name string) string {
	return strings.ToLower(strings.Trim(name[strings.LastIndexByte(name, '.')+1:], `"`))
}

// hook is a trigger, a rule or a policy.
type hook struct {
	kind        format.Kind
	name, table string
}

type label struct {
	name string
	edge bool
}

// Catalog collects the committed definitions. It keeps dropped functions, views, rules and policies, because their
// records do not always tell which one is meant. The zero value is empty. It is safe for concurrent use.
type Catalog struct {
	current atomic.Pointer[Snapshot] // nil after a change

	mu        sync.Mutex
	tables    map[uint64]*descriptor
	indexes   map[uint64]*descriptor // the unique ones
	hooks     map[hook]string        // with the function of a trigger
	labels    map[label]uint64       // with their tables
	views     map[string]bool
	functions map[string]bool
	implicit  map[string]bool            // the objects that run code without a call, such as views
	mentions  map[string]map[string]bool // by a word, the objects whose definitions have it
	cypher    bool                       // see Snapshot.Cypher
	unread    bool                       // a definition had an unknown form
}

// Apply takes a record of a committed transaction.
func (c *Catalog) Apply(p format.Payload) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.tables == nil {
		c.tables, c.indexes, c.hooks = map[uint64]*descriptor{}, map[uint64]*descriptor{}, map[hook]string{}
		c.views, c.functions, c.implicit = map[string]bool{}, map[string]bool{}, map[string]bool{}
		c.mentions, c.labels = map[string]map[string]bool{}, map[label]uint64{}
	}
	switch p.Kind() { //nolint:exhaustive // other objects run no code
	case format.DescribeTable, format.DescribeIndex, format.CreateFunction, format.CreateView, format.CreateTrigger,
		format.CreateRule, format.CreatePolicy, format.AlterPolicy, format.CreateDomain, format.AlterDomain,
		format.CreateCast, format.CreateNodeLabel, format.CreateEdgeLabel:
		d := new(descriptor)
		c.unread = json.Unmarshal(p.Text(), d) != nil || c.unread
		c.define(p, d)
	case format.ForgetTable:
		delete(c.tables, p.Field(0))
		maps.DeleteFunc(c.indexes, func(_ uint64, d *descriptor) bool { return d.TableID == p.Field(0) })
	case format.ForgetIndex:
		delete(c.indexes, p.Field(0))
	case format.DropNodeLabel, format.DropEdgeLabel:
		delete(c.labels, label{strings.ToLower(string(p.Text())), p.Kind() == format.DropEdgeLabel})
	case format.DropTrigger:
		if names := p.Names(); len(names) == 2 {
			delete(c.hooks, hook{format.CreateTrigger, names[0], names[1]})
		}
	default:
		return
	}
	c.current.Store(nil)
}

func (c *Catalog) define(p format.Payload, d *descriptor) {
	switch object := Fold(string(d.Name)); p.Kind() { //nolint:exhaustive // Apply passes only these
	case format.DescribeTable:
		if old := c.tables[d.TableID]; old != nil && old.Name != d.Name {
			c.rename(Fold(string(old.Name)), object)
		}
		c.tables[d.TableID] = d
	case format.DescribeIndex:
		if d.Unique {
			c.indexes[d.IndexID] = d
		}
	case format.CreateFunction:
		c.functions[object], c.cypher = true, c.cypher || MayBeCypher(d.Body)
		c.noteWords(object, d.Body)
	case format.CreateNodeLabel, format.CreateEdgeLabel:
		c.labels[label{strings.ToLower(d.Label), p.Kind() == format.CreateEdgeLabel}] = d.TableID
	case format.CreateView:
		c.views[object] = true
		c.note(object, d.Query)
	case format.CreateTrigger, format.CreateRule:
		c.hooks[hook{p.Kind(), string(d.Name), d.Table}] = Fold(d.Function)
	case format.CreatePolicy, format.AlterPolicy:
		c.hooks[hook{format.CreatePolicy, "", d.Table}] = ""
		c.note(Fold(d.Table), string(p.Text()))
	case format.CreateDomain, format.AlterDomain:
		c.note(object, string(p.Text()))
	case format.CreateCast:
		c.note(Fold(d.Target), string(p.Text()))
	}
}

// rename lets the hooks of a table count for its new name too.
func (c *Catalog) rename(from, to string) {
	c.note(to, from)
	for h, function := range maps.Clone(c.hooks) {
		if Fold(h.table) == from {
			c.hooks[hook{h.kind, h.name, to}] = function
		}
	}
}

// note records the definition of an object other than a function.
func (c *Catalog) note(object, definition string) {
	c.implicit[object] = true
	c.noteWords(object, definition)
}

func (c *Catalog) noteWords(object, definition string) {
	for _, word := range Words(definition) {
		if c.mentions[word] == nil {
			c.mentions[word] = map[string]bool{}
		}
		c.mentions[word][object] = true
	}
}

// Words returns the words of a text in lowercase, including those in strings and comments.
func Words(text string) []string {
	return strings.FieldsFunc(strings.ToLower(text), func(r rune) bool {
		return r < 0x80 && r != '_' && (r < 'a' || r > 'z') && (r < '0' || r > '9')
	})
}
