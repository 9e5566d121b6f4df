package format

import "encoding/binary"

// The other kinds in the catalog log. A record has a descriptor as its Text, unless a comment gives its fields.
const (
	CreateSchema    Kind = 13
	DropSchema      Kind = 14 // schema (8)
	CreateRole      Kind = 15
	AlterRole       Kind = 16
	DropRole        Kind = 17 // name
	CreateView      Kind = 18
	DropView        Kind = 19 // view (8)
	CreateTrigger   Kind = 25
	DropTrigger     Kind = 26 // name | table's name
	SetStatistics   Kind = 35
	CreateNodeLabel Kind = 36
	CreateEdgeLabel Kind = 37
	DropNodeLabel   Kind = 38 // name
	DropEdgeLabel   Kind = 39 // name
	CreateTenant    Kind = 41
	DropTenant      Kind = 42 // name
	CreateDomain    Kind = 71
	DropDomain      Kind = 72 // name
	AlterDomain     Kind = 73
	CreateType      Kind = 74
	DropType        Kind = 75 // name
	AlterType       Kind = 76
	CreateCast      Kind = 77
	DropCast        Kind = 78 // source type | target type
	CreatePolicy    Kind = 79
	DropPolicy      Kind = 80 // name | table's name
	AlterPolicy     Kind = 81
	CreateRule      Kind = 82
	DropRule        Kind = 83 // name | table's name
	SetComment      Kind = 84
	DropComment     Kind = 85 // type of the object | its identity
)

// Names returns the fields of a record that consists of names, each after its length (4). It is nil for other records.
func (p Payload) Names() (names []string) {
	for rest := p[fieldsOffset:]; len(rest) > 0; {
		if len(rest) < lengthBytes {
			return nil
		}
		end := lengthBytes + int64(binary.LittleEndian.Uint32(rest))
		if end > int64(len(rest)) {
			return nil
		}
		names, rest = append(names, string(rest[lengthBytes:end])), rest[end:]
	}
	return names
}

// WithName appends a field for Names.
func (p Payload) WithName(name string) Payload {
	return append(binary.LittleEndian.AppendUint32(p, uint32(len(name))), name...) //nolint:gosec // it came from a record
}
