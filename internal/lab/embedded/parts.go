package embedded

import (
	"reflect"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/statedir"
	"github.com/aiondb/aiondb-ha/internal/transport"
)

// part returns a private field of a node. Tests inject faults there, and the root package must export nothing for them.
// It panics if the field has another name or type.
func part[T any](node any, name string) T {
	field := reflect.ValueOf(node).Elem().FieldByName(name)
	return reflect.NewAt(field.Type(), field.Addr().UnsafePointer()).Elem().Interface().(T)
}

// Core returns the core of a node.
func Core(n *ha.Node) *core.Node { return part[*core.Node](n, "core") }

// Keeper returns the keeper of a node's credentials.
func Keeper(p *ha.Prepared) *credentials.Keeper { return part[*credentials.Keeper](p, "keeper") }

func files[N *ha.Node | *ha.Prepared](n N) *statedir.Files { return part[*statedir.Files](n, "files") }

func addresses(n *ha.Node) *transport.AddressBook {
	return part[*transport.AddressBook](n, "addresses")
}
