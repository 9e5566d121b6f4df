package reach

import (
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// Level is how far a write reaches. Each level includes those before it.
type Level uint8

// The levels.
const (
	Nothing Level = iota
	// Time is code that writes nothing, but may run or wait for long.
	Time
	Sequences
	AnyTable
	Definitions
)

// builtIn has the server's own functions that do more than compute.
var builtIn = map[string]Level{"nextval": Sequences, "setval": Sequences, "pg_sleep": Time, "pg_sleep_for": Time,
	"pg_sleep_until": Time, "pg_advisory_lock": Time, "pg_advisory_lock_shared": Time, "pg_advisory_xact_lock": Time,
	"pg_advisory_xact_lock_shared": Time}

// serial matches a default that is nothing but the next value of a sequence.
var serial = regexp.MustCompile(`^nextval\([^()]*\)$`)

var verbatim = regexp.MustCompile(
	`(?i)^((small|big)?(int|serial)[248]?|integer|uuid|text|(varchar|character varying) ?(\(\d+\))?)?$`)

// verbs has the words with which the body of a function writes.
var verbs = map[string]Level{"insert": AnyTable, "update": AnyTable, "delete": AnyTable, "merge": AnyTable,
	"copy": AnyTable, "lock": AnyTable, "truncate": AnyTable, "execute": Definitions, "call": Definitions,
	"create": Definitions, "alter": Definitions, "drop": Definitions, "grant": Definitions, "revoke": Definitions,
	"analyze": Definitions, "refresh": Definitions, "vacuum": Definitions,
	"reindex": Definitions, "reassign": Definitions, "restore": Definitions, "commit": Definitions,
	"rollback": Definitions}

// IsVerb reports whether a word in procedural code may begin a statement that writes.
func IsVerb(word string) bool { return verbs[word] > Nothing }

// Column is a column of a Table.
type Column struct {
	Name string
	// Type is the catalog's name of a type without parameters, such as "Int".
	Type string
	// Key means that it is part of a unique index, and Required that it must not be NULL.
	Serial, Key, Required bool
	// Verbatim means that its type is an integer, a UUID or plain text. The server stores types such as inet as text too,
	// and may normalize their values.
	Verbatim bool
}

// Integer reports whether the column has an integer type.
func (c Column) Integer() bool { return c.Type == "Int" || c.Type == "BigInt" }

// Label is a label of nodes or edges, with its table.
type Label struct {
	Name, Schema, Table string
	Columns             []Column
}

// Table is what a write to the tables of one name involves.
type Table struct {
	// Always is the reach of every write, through triggers, rules and checks.
	Always Level
	// Defaults is the reach of the columns' defaults.
	Defaults Level
	// Keys has the columns on which a unique index depends.
	Keys []string
	// Columns is nil if several tables have the name.
	Columns []Column
	// Namesakes has the columns of each of those tables.
	Namesakes [][]Column
	// AnyKey means that a change of any column may change a key, for example through a trigger.
	AnyKey bool
	// Checked means that the server checks and stores the rows of an INSERT one by one.
	Checked bool
	// Cascades means that a foreign key carries changes on to another table.
	Cascades bool
}

// Constrained reports whether an INSERT checks anything.
func (t Table) Constrained() bool { return t.Checked || t.AnyKey || len(t.Keys) > 0 }

// Snapshot is the state of a Catalog at one time. It does not change.
type Snapshot struct {
	levels   map[string]Level
	implicit map[string]bool
	tables   map[string]Table
	labels   []Label
	// Cypher means that a function may run Cypher.
	Cypher bool
}

// graphPattern matches the start of a node or an edge with a label, or a clause with a node.
var graphPattern = regexp.MustCompile(`(?i)(\(|-\s*\[)\s*\w*\s*:[^:=]|\b(create|merge|match)\s*\(`)

// MayBeCypher reports whether a text looks like Cypher, or like a part of it.
func MayBeCypher(text string) bool { return graphPattern.MatchString(text) }

// Labels returns all labels. The caller must not change them.
func (s *Snapshot) Labels() []Label { return s.labels }

// Level returns the reach of a statement that mentions a folded name. A function counts only if it is called.
func (s *Snapshot) Level(name string, called bool) Level {
	if !called && !s.implicit[name] {
		return Nothing
	}
	return s.levels[name]
}

// Table describes the tables with a folded name. A write to a view or an unknown table may reach anything.
func (s *Snapshot) Table(name string) Table {
	if t, known := s.tables[name]; known {
		return t
	}
	return Table{Always: AnyTable}
}

// Snapshot returns the present state. It returns the same pointer until a definition changes.
func (c *Catalog) Snapshot() *Snapshot {
	if s := c.current.Load(); s != nil {
		return s
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.current.Load() == nil {
		s := &Snapshot{levels: map[string]Level{}, implicit: maps.Clone(c.implicit), tables: map[string]Table{}}
		s.Cypher = c.cypher
		if c.rateNames(s); !c.unread {
			c.describeTables(s)
		}
		c.current.Store(s)
	}
	return c.current.Load()
}

func (c *Catalog) rateNames(s *Snapshot) {
	for function, level := range builtIn {
		c.raise(s, function, level)
	}
	for function := range c.functions {
		c.raise(s, function, Time)
		for verb, level := range verbs {
			if c.mentions[verb][function] {
				c.raise(s, function, level)
			}
		}
	}
}

// raise gives a level to an object, and to all that mention it. Definitions are divided into words, so the first word
// stands for a name that has several.
func (c *Catalog) raise(s *Snapshot, object string, level Level) {
	if s.levels[object] >= level {
		return
	}
	s.levels[object] = level
	if words := Words(object); len(words) > 0 {
		c.raise(s, words[0], level)
	}
	for user := range c.mentions[object] {
		c.raise(s, user, level)
	}
}

func (s *Snapshot) levelOfText(text string) (level Level) {
	for _, word := range Words(text) {
		level = max(level, s.levels[word])
	}
	return level
}

func (c *Catalog) describeTables(s *Snapshot) {
	keys := map[uint64][]column{}
	for _, index := range c.indexes {
		keys[index.TableID] = append(keys[index.TableID], index.Keys...)
	}
	for id, d := range c.tables {
		s.addTable(d, keys[id])
	}
	for l, id := range c.labels {
		if d := c.tables[id]; d != nil {
			s.labels = append(s.labels, Label{Fold(l.name), d.Name.schema(), Fold(string(d.Name)), d.columns(keys[id])})
		}
	}
	for _, d := range c.tables {
		for _, key := range d.ForeignKeys {
			if cascades(key.OnDelete) || cascades(key.OnUpdate) {
				s.change(key.Parent, func(t *Table) { t.Cascades = true })
			}
		}
	}
	for _, index := range c.indexes {
		if d := c.tables[index.TableID]; d != nil {
			s.change(string(d.Name), func(t *Table) {
				t.AnyKey = t.AnyKey || len(index.Keys) == 0
				// Beside another key than the primary one, the two protocols take tuple IDs in different ways.
				t.Checked = t.Checked ||
					!slices.EqualFunc(index.Keys, d.PrimaryKey, func(key column, id uint64) bool { return key.ID == id })
				for _, key := range index.Keys {
					t.addKey(d, key.ID)
				}
			})
		}
	}
	for h, function := range c.hooks {
		s.change(h.table, func(t *Table) {
			if t.Checked = true; h.kind == format.CreateTrigger && c.functions[function] {
				t.Always, t.AnyKey = max(t.Always, s.levels[function]), true
			} else if h.kind != format.CreatePolicy {
				t.Always = max(t.Always, AnyTable)
			}
		})
	}
	maps.DeleteFunc(s.tables, func(name string, _ Table) bool { return c.views[name] })
}

func cascades(action string) bool { return action != "NoAction" && action != "Restrict" }

func (s *Snapshot) change(table string, edit func(*Table)) {
	if t, known := s.tables[Fold(table)]; known {
		edit(&t)
		s.tables[Fold(table)] = t
	}
}

// columns describes the columns of a table, given those of its unique indexes.
func (d *descriptor) columns(keys []column) (all []Column) {
	for _, c := range d.Columns {
		stored, _ := c.Stored.(string)
		primary, numbered := slices.Contains(d.PrimaryKey, c.ID), serial.MatchString(c.Default)
		if strings.Contains(c.Default, "_graph_node_id_seq") { // Cypher gives its own tables a key without an index
			primary = false
		}
		all = append(all, Column{Name: Fold(c.Name), Type: stored, Serial: numbered,
			Verbatim: verbatim.MatchString(c.Type),
			Key:      primary || slices.ContainsFunc(keys, func(key column) bool { return key.ID == c.ID }),
			Required: primary || numbered || c.Nullable != nil && !*c.Nullable})
	}
	return all
}

func (s *Snapshot) addTable(d *descriptor, keys []column) {
	name := Fold(string(d.Name))
	t, several := s.tables[name]
	t.Checked = t.Checked || len(d.Checks)+len(d.ForeignKeys) > 0
	if len(d.Identities) > 0 {
		t.Defaults = max(t.Defaults, Sequences)
	}
	for _, c := range d.Columns {
		t.Always, t.Defaults = max(t.Always, s.levelOfText(c.Type)), max(t.Defaults, s.levelOfText(c.Default))
	}
	t.Columns = d.columns(keys)
	if t.Namesakes = append(t.Namesakes, t.Columns); several {
		t.Columns = nil
	}
	for _, check := range d.Checks {
		t.Always = max(t.Always, s.levelOfText(check.Expression))
	}
	for _, id := range d.PrimaryKey {
		t.addKey(d, id)
	}
	s.tables[name] = t
}

// addKey adds a column to the keys, with the columns from which it may be generated.
func (t *Table) addKey(d *descriptor, id uint64) {
	i := slices.IndexFunc(d.Columns, func(c column) bool { return c.ID == id })
	if i < 0 {
		t.AnyKey = true
		return
	}
	if t.Keys = append(t.Keys, Fold(d.Columns[i].Name)); !serial.MatchString(d.Columns[i].Default) {
		t.Keys = append(t.Keys, Words(d.Columns[i].Default)...)
	}
}
