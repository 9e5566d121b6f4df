package catalog

import (
	"encoding/json"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// counter is one of the server's sources of IDs. A recovery continues each after the highest ID in the log.
type counter int

const (
	relationIDs counter = iota // tables and views
	columnIDs
	indexIDs
	sequenceIDs
	schemaIDs
	tenantIDs
	counters
)

// highWater is the record with the highest ID of a counter. It stays in the log, followed by a drop: the rows and
// graph labels may still refer to a dropped object, and a new one must not get its ID.
type highWater struct {
	id   uint64
	by   *object
	drop format.Payload
}

func (c *Catalog) count(which counter, id uint64, by *object, drop format.Payload) {
	if id >= c.highest[which].id {
		c.highest[which] = highWater{id, by, drop}
	}
}

// The groups of objects with IDs.
func inSchema(id uint64) key       { return byID(format.CreateSchema, id) }
func indexesOf(table uint64) key   { return byID(format.DescribeIndex, table) }
func sequencesOf(table uint64) key { return byID(format.CreateSequence, table) }

// relation has the fields that matter in the descriptor of a table, index, view or sequence.
type relation struct {
	Table    uint64    `json:"table_id"`
	Index    uint64    `json:"index_id"`
	View     uint64    `json:"view_id"`
	Sequence uint64    `json:"sequence_id"`
	Schema   uint64    `json:"schema_id"`
	Name     qualified `json:"name"`
	Start    int64     `json:"start_value"`
	OwnedBy  [2]uint64 `json:"owned_by"` // table and column
	Columns  []struct {
		ID uint64 `json:"column_id"`
	} `json:"columns"`
}

func (c *Catalog) describeRelation(p format.Payload) (known bool) {
	var d relation
	if json.Unmarshal(p.Text(), &d) != nil {
		return false
	}
	var o *object
	switch kind := p.Kind(); kind { //nolint:exhaustive // see apply
	case format.SetStatistics:
		c.setState(byID(format.DescribeTable, d.Table), p) // a recovery ignores those of a dropped table
		return d.Table != 0
	case format.DescribeTable:
		drop := format.NewPayload(format.ForgetTable, 0, d.Table)
		o = c.put(byID(kind, d.Table), p, inSchema(d.Schema))
		c.count(relationIDs, d.Table, o, drop)
		for _, column := range d.Columns {
			c.count(columnIDs, column.ID, o, drop)
		}
	case format.DescribeIndex:
		o = c.put(byID(kind, d.Index), p, indexesOf(d.Table))
		c.count(indexIDs, d.Index, o, format.NewPayload(format.ForgetIndex, 0, d.Index))
	case format.CreateView:
		sameName := key{kind, d.Schema, [2]string{fold(d.Name.Name)}}
		c.removeFrom(sameName, all)
		o = c.put(byID(kind, d.View), p, inSchema(d.Schema), sameName)
		c.count(relationIDs, d.View, o, format.NewPayload(format.DropView, 0, d.View))
	default:
		if o = c.describeSequence(p, d); o.state == nil { // it was altered and never created
			return false
		}
	}
	o.name, o.schema = d.Name, d.Schema
	return o.key.id != 0 && d.Name.Name != ""
}

// describeSequence turns an ALTER into a CREATE, because another sequence may have the first name by now. The value is
// always written, because ALTER changes the start and leaves the value.
func (c *Catalog) describeSequence(p format.Payload, d relation) *object {
	o := c.put(byID(format.CreateSequence, d.Sequence), p, inSchema(d.Schema), sequencesOf(d.OwnedBy[0]))
	if p.Kind() == format.CreateSequence {
		start := uint64(d.Start) //nolint:gosec // two's complement
		o.state = append(format.NewPayload(format.SetSequence, 0, d.Sequence, start), 0)
	}
	p.SetHead(format.CreateSequence, 0)
	c.count(sequenceIDs, d.Sequence, o, format.NewPayload(format.DropSequence, 0, d.Sequence))
	return o
}

// dropRelation removes a table, view or sequence with its privileges and indexes, and returns it or nil.
func (c *Catalog) dropRelation(k key) *object {
	o := c.remove(k)
	if o == nil {
		return nil
	}
	c.dropPrivileges(onRelation, o.name)
	if k.kind == format.DescribeTable {
		c.removeFrom(indexesOf(k.id), all)
	}
	return o
}

func (c *Catalog) dropTable(id uint64) {
	table := c.dropRelation(byID(format.DescribeTable, id))
	if table == nil {
		return
	}
	c.dropTriggers(table.name.Name, all)
	for sequence := range c.groups[sequencesOf(id)] {
		c.dropRelation(sequence)
	}
}

// createSchema takes a schema, or a tenant, which brings its own.
func (c *Catalog) createSchema(p format.Payload) (known bool) {
	var d struct {
		Schema uint64 `json:"schema_id"`
		Tenant uint64 `json:"tenant_id"`
		Name   string `json:"name"`
	}
	if json.Unmarshal(p.Text(), &d) != nil || d.Schema == 0 {
		return false
	}
	k, drop := byID(format.CreateSchema, d.Schema), format.NewPayload(format.DropSchema, 0, d.Schema)
	taken := c.objects[k] != nil // a recovery would choose another ID
	if p.Kind() == format.CreateTenant {
		k, drop = byName(format.CreateTenant, d.Name), format.NewPayload(format.DropTenant, 0).WithName(d.Name)
	}
	if taken || c.objects[k] != nil {
		return false
	}
	o := c.put(k, p)
	o.schema, o.name.Name = d.Schema, d.Name
	if c.count(schemaIDs, d.Schema, o, drop); d.Tenant != 0 {
		c.count(tenantIDs, d.Tenant, o, drop)
	}
	return true
}

// dropSchema keeps the drop of a schema without a record of its own, such as public.
func (c *Catalog) dropSchema(p format.Payload) {
	k := byID(format.DropSchema, p.Field(0))
	if c.remove(byID(format.CreateSchema, k.id)) == nil && c.objects[k] == nil {
		c.put(k, p)
	}
}

func (c *Catalog) dropTenant(name string) {
	tenant := c.remove(byName(format.CreateTenant, name))
	if tenant == nil {
		return
	}
	for member := range c.groups[inSchema(tenant.schema)] {
		c.dropRelation(member)
	}
	if c.remove(byID(format.DropSchema, tenant.schema)) == nil {
		c.dropPrivileges(onSchema, qualified{Name: "tenant_" + name})
	}
}
