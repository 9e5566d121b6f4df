// Package catalog reduces AionDB's catalog log to the records of the objects that still exist.
//
// The server never shortens that log. A Catalog follows it as the server's recovery does, including what a drop takes
// with it, and keeps the record that last described each object. It does no I/O, and its memory depends only on the
// present objects.
package catalog

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// ErrUnknown is wrapped by the error for a record whose effect is not certain. The caller must keep the whole log.
var ErrUnknown = errors.New("aiondb-ha does not know the effect of a record")

// key identifies an object by the kind of record that creates it, and by its ID or its names.
type key struct {
	kind  format.Kind
	id    uint64
	names [2]string
}

func byID(kind format.Kind, id uint64) key { return key{kind: kind, id: id} }

func byName(kind format.Kind, name string) key { return key{kind: kind, names: [2]string{fold(name)}} }

// fold lowers only ASCII letters, because the server tells "Ä" from "ä".
func fold(name string) string {
	b := []byte(name)
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			b[i] += 'a' - 'A'
		}
	}
	return string(b)
}

// object is something that a recovery has created and not dropped.
type object struct {
	key      key
	position uint64 // of the record in the log
	record   format.Payload
	state    format.Payload // the statistics of a table, or the value of a sequence; may be nil
	groups   []key          // under which a drop of something else finds it

	name      qualified // of a relation or a schema, or of the table of a trigger
	privilege *privilege
	schema    uint64 // of a tenant or a relation
}

// Catalog is the result of the records so far.
type Catalog struct {
	position uint64
	objects  map[key]*object
	groups   map[key]map[key]*object
	highest  [counters]highWater
}

// New returns the Catalog of an empty log.
func New() *Catalog { return &Catalog{objects: map[key]*object{}, groups: map[key]map[key]*object{}} }

// Apply takes the next committed record. After an error the Catalog is of no use.
func (c *Catalog) Apply(p format.Payload) error {
	p = bytes.Clone(p)
	p.SetHead(p.Kind(), 0) // so that it needs no commit
	if c.position++; !c.apply(p) {
		return fmt.Errorf("%w: change %d of the catalog log, of the kind %d", ErrUnknown, c.position, p.Kind())
	}
	return nil
}

func (c *Catalog) apply(p format.Payload) (known bool) {
	switch kind := p.Kind(); kind { //nolint:exhaustive // applyNamed has the rest
	case format.DescribeTable, format.DescribeIndex, format.CreateView, format.CreateSequence, format.AlterSequence,
		format.SetStatistics:
		return c.describeRelation(p)
	case format.ForgetTable:
		c.dropTable(p.Field(0))
	case format.ForgetIndex:
		c.remove(byID(format.DescribeIndex, p.Field(0)))
	case format.DropView:
		c.dropRelation(byID(format.CreateView, p.Field(0)))
	case format.DropSequence:
		c.dropRelation(byID(format.CreateSequence, p.Field(0)))
	case format.SetSequence:
		return c.setState(byID(format.CreateSequence, p.Field(0)), p)
	case format.CreateSchema, format.CreateTenant:
		return c.createSchema(p)
	case format.DropSchema:
		c.dropSchema(p)
	case format.Grant, format.Revoke:
		return c.changePrivilege(p)
	default:
		return c.applyNamed(p)
	}
	return true
}

// Records returns a log from which a server recovers the same catalog, and assigns the same IDs next. It keeps the
// order of the objects, in which the server tries indexes, overloads and triggers.
func (c *Catalog) Records() (log []format.Payload) {
	for _, h := range c.highest { // these come first, where a drop takes nothing with it
		if h.by != nil && c.objects[h.by.key] != h.by {
			log = append(log, h.by.record, h.drop)
		}
	}
	for _, o := range slices.SortedFunc(maps.Values(c.objects), byPosition) {
		if log = append(log, o.record); o.state != nil {
			log = append(log, o.state)
		}
	}
	return log
}

func byPosition(a, b *object) int { return cmp.Compare(a.position, b.position) }

// put creates or replaces an object, which keeps its state.
func (c *Catalog) put(k key, p format.Payload, groups ...key) *object {
	o := &object{key: k, position: c.position, record: p, groups: groups}
	if before := c.remove(k); before != nil {
		o.state = before.state
	}
	c.objects[k] = o
	for _, g := range groups {
		if c.groups[g] == nil {
			c.groups[g] = map[key]*object{}
		}
		c.groups[g][k] = o
	}
	return o
}

func (c *Catalog) setState(k key, p format.Payload) (exists bool) {
	o, exists := c.objects[k]
	if exists {
		o.state = p
	}
	return exists
}

// remove returns the object that it has removed, or nil.
func (c *Catalog) remove(k key) *object {
	o := c.objects[k]
	if o == nil {
		return nil
	}
	delete(c.objects, k)
	for _, g := range o.groups {
		if delete(c.groups[g], k); len(c.groups[g]) == 0 {
			delete(c.groups, g)
		}
	}
	return o
}

// removeFrom removes the members of a group that match.
func (c *Catalog) removeFrom(group key, matches func(*object) bool) {
	for k, o := range c.groups[group] {
		if matches(o) {
			c.remove(k)
		}
	}
}

func all(*object) bool { return true }
