package catalog

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// What a privilege is on, as its descriptor names it.
const (
	onRelation = "Table"
	onFunction = "Function"
	onSchema   = "Schema"
	onRole     = "Role"
	onDatabase = "Database"
)

const (
	execute      = "Execute"
	anyArguments = "null"
)

// privilege is what a record grants or revokes.
type privilege struct {
	role, action, on string
	target           qualified
	arguments        string // of a function, as JSON
}

// The groups of privileges.
func grantedTo(role string) key     { return byName(format.CreateRole, role) }
func grantedOn(on, name string) key { return key{kind: format.Grant, names: [2]string{on, fold(name)}} }

func parsePrivilege(text []byte) (v privilege, known bool) {
	var d struct {
		Role   string                     `json:"role_name"`
		Action string                     `json:"privilege"`
		Target map[string]json.RawMessage `json:"target"`
	}
	if json.Unmarshal(text, &d) != nil || len(d.Target) != 1 {
		return v, false
	}
	var target struct {
		Name      qualified       `json:"name"`
		Arguments json.RawMessage `json:"arg_types"`
	}
	for on, value := range d.Target {
		switch v.on = on; on {
		case onFunction:
			known = json.Unmarshal(value, &target) == nil
		case onRelation:
			known = json.Unmarshal(value, &target.Name) == nil
		case onSchema, onRole, onDatabase:
			known = json.Unmarshal(value, &target.Name.Name) == nil
		}
	}
	if v.on == onRelation && d.Action == execute { // an older way to name a function
		v.on = onFunction
	}
	v.role, v.action, v.target, v.arguments = d.Role, d.Action, target.Name, cmp.Or(string(target.Arguments), anyArguments)
	return v, known && v.role != "" && v.action != ""
}

func (c *Catalog) changePrivilege(p format.Payload) (known bool) {
	v, known := parsePrivilege(p.Text())
	k, siblings := key{kind: format.Grant, names: [2]string{fmt.Sprintf("%q", v)}}, grantedOn(v.on, v.target.Name)
	if p.Kind() == format.Revoke {
		c.removeFrom(siblings, func(o *object) bool { return v.revokes(*o.privilege) })
	} else if c.objects[k] == nil {
		c.put(k, p, siblings, grantedTo(v.role)).privilege = &v
	}
	return known
}

// revokes reports whether revoking v ends a privilege on an object of the same name. Only for EXECUTE on a function
// may the two be spelled differently.
func (v privilege) revokes(held privilege) bool {
	switch {
	case v.on != onFunction || v.action != execute || held.action != execute || held.role != v.role:
		return held == v
	case held.arguments == anyArguments:
		return fold(held.target.Schema) == fold(v.target.Schema)
	}
	return held.arguments == v.arguments && held.target.mayBe(v.target)
}

// dropPrivileges removes the privileges on a dropped object.
func (c *Catalog) dropPrivileges(on string, name qualified) {
	c.removeFrom(grantedOn(on, name.Name), func(o *object) bool { return o.privilege.target.mayBe(name) })
}
