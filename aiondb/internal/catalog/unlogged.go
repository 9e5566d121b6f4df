package catalog

import (
	"bytes"
	"slices"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// publicSchema is the ID of the schema public, which has no record.
const publicSchema = 1

// Unlogged returns the revocations that a running server makes with the next record, and its recovery does not.
// Privileges go by name, so they would return for the next object of that name.
//
// DROP SCHEMA ends those on the schema. Any DROP ROLE ends those that a renamed relation has left behind.
func (c *Catalog) Unlogged(next format.Payload) (revocations []format.Payload) {
	var ended []*object
	switch next.Kind() { //nolint:exhaustive // the others are logged whole
	case format.DropRole:
		ended = c.leftBehind()
	case format.DropSchema:
		for _, o := range c.groups[grantedOn(onSchema, c.schemaName(next.Field(0)))] {
			ended = append(ended, o)
		}
	}
	slices.SortFunc(ended, byPosition)
	for _, o := range ended {
		p := format.Payload(bytes.Clone(o.record))
		p.SetHead(format.Revoke, next.Transaction())
		revocations = append(revocations, p)
	}
	return revocations
}

// schemaName returns "" for the schemas of tenants and of the system.
func (c *Catalog) schemaName(id uint64) string {
	if o := c.objects[byID(format.CreateSchema, id)]; o != nil {
		return o.name.Name
	} else if id == publicSchema {
		return "public"
	}
	return ""
}

// leftBehind returns the privileges on relations that do not exist.
func (c *Catalog) leftBehind() (privileges []*object) {
	relations := map[string][]qualified{}
	for k, o := range c.objects {
		if k.kind == format.DescribeTable || k.kind == format.CreateView || k.kind == format.CreateSequence {
			name := fold(o.name.Name)
			relations[name] = append(relations[name], qualified{c.schemaName(o.schema), name})
		}
	}
	for _, o := range c.objects {
		v := o.privilege
		if v != nil && v.on == onRelation && !slices.ContainsFunc(relations[fold(v.target.Name)], v.target.mayBe) {
			privileges = append(privileges, o)
		}
	}
	return privileges
}
