package catalog

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// class is a sort of object that the log identifies by names.
type class struct {
	describe []format.Kind
	drop     format.Kind
	fields   []string // of the descriptor, with the names that a drop has
}

var classes = []class{
	{[]format.Kind{format.CreateRole, format.AlterRole}, format.DropRole, []string{"name"}},
	{[]format.Kind{format.CreateDomain, format.AlterDomain}, format.DropDomain, []string{"name"}},
	{[]format.Kind{format.CreateType, format.AlterType}, format.DropType, []string{"name"}},
	{[]format.Kind{format.CreatePolicy, format.AlterPolicy}, format.DropPolicy, []string{"name", "table_name"}},
	{[]format.Kind{format.CreateRule}, format.DropRule, []string{"name", "table_name"}},
	{[]format.Kind{format.CreateTrigger}, format.DropTrigger, []string{"name", "table_name"}},
	{[]format.Kind{format.CreateCast}, format.DropCast, []string{"source_type", "target_type"}},
	{[]format.Kind{format.CreateNodeLabel}, format.DropNodeLabel, []string{"label"}},
	{[]format.Kind{format.CreateEdgeLabel}, format.DropEdgeLabel, []string{"label"}},
	{[]format.Kind{format.SetComment}, format.DropComment, []string{"object_type", "object_identity"}},
	{[]format.Kind{format.CreateFunction}, format.DropFunction, []string{"name"}},
	{[]format.Kind{format.CreateTenant}, format.DropTenant, []string{"name"}},
}

// keyOf returns the key of the object that a record of the class describes or drops.
func (cl class) keyOf(p format.Payload) (k key, known bool) {
	var names []string
	var descriptor map[string]any
	if p.Kind() == cl.drop {
		names = p.Names()
	} else if json.Unmarshal(p.Text(), &descriptor) == nil {
		for _, field := range cl.fields {
			if name, is := descriptor[field].(string); is {
				names = append(names, name)
			}
		}
	}
	k.kind = cl.describe[0]
	if copy(k.names[:], names); k.kind != format.SetComment { // only comments tell upper from lower case
		k.names = [2]string{fold(k.names[0]), fold(k.names[1])}
	}
	return k, len(names) == len(cl.fields)
}

func (c *Catalog) applyNamed(p format.Payload) (known bool) {
	kind := p.Kind()
	i := slices.IndexFunc(classes, func(cl class) bool { return cl.drop == kind || slices.Contains(cl.describe, kind) })
	if i < 0 {
		return false
	}
	k, known := classes[i].keyOf(p)
	switch name, table := k.names[0], k.names[1]; {
	case !known:
	case kind == format.CreateFunction:
		return c.createFunction(k, p)
	case kind == format.DropFunction:
		c.removeFrom(k, all)
		c.dropPrivileges(onFunction, splitAt(name, strings.IndexByte(name, '.')))
	case k.kind == format.CreateTrigger:
		if c.dropTriggers(table, func(o *object) bool { return o.key.names[0] == name }); kind == k.kind {
			on := tableOfTrigger(table)
			c.put(k, p, byName(kind, on.Name)).name = on
		}
	case kind == format.DropTenant:
		c.dropTenant(name)
	case kind == format.DropRole:
		c.remove(k)
		c.removeFrom(grantedTo(name), all)
		c.dropPrivileges(onRole, qualified{Name: name})
	case kind == classes[i].drop:
		c.remove(k)
	default:
		c.put(k, p)
	}
	return known
}

// createFunction keeps the first and the last record of an overload. The first gives it its place among the others.
func (c *Catalog) createFunction(family key, p format.Payload) (known bool) {
	var d struct {
		Params []struct {
			Type    json.RawMessage `json:"data_type"`
			Written json.RawMessage `json:"raw_type_name"`
		} `json:"params"`
	}
	if json.Unmarshal(p.Text(), &d) != nil || d.Params == nil {
		return false
	}
	k := family
	if k.names[1] = fmt.Sprintf("%q", d.Params); c.objects[k] != nil {
		k.id = 1
	}
	c.put(k, p, family)
	return true
}

func tableOfTrigger(name string) qualified { return splitAt(name, strings.LastIndexByte(name, '.')) }

// dropTriggers removes the matching triggers of a table.
func (c *Catalog) dropTriggers(table string, matches func(*object) bool) {
	on := tableOfTrigger(table)
	c.removeFrom(byName(format.CreateTrigger, on.Name), func(o *object) bool { return o.name.mayBe(on) && matches(o) })
}

// qualified is a name whose schema may be left out.
type qualified struct{ Schema, Name string }

// splitAt divides a name at a dot, which is -1 if there is none.
func splitAt(name string, dot int) qualified { return qualified{name[:max(dot, 0)], name[dot+1:]} }

// mayBe reports whether two names are equal, where a missing schema stands for any.
func (q qualified) mayBe(other qualified) bool {
	return fold(q.Name) == fold(other.Name) &&
		(q.Schema == "" || other.Schema == "" || fold(q.Schema) == fold(other.Schema))
}
