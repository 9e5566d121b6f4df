package format

import "encoding/binary"

// Kind is the first byte of a Payload.
type Kind byte

// The kinds that a mirror tells apart. The comments give the fields after the transaction.
const (
	Begin       Kind = 0  // isolation level (1)
	Commit      Kind = 1  // time (8)
	Abort       Kind = 2  // nothing
	Insert      Kind = 3  // table (8) | tuple (8) | row
	Delete      Kind = 4  // table (8) | tuple (8)
	Update      Kind = 5  // table (8) | tuple (8) | unused (8) | row
	CreateTable Kind = 6  // table (8) | columns | keys
	DropTable   Kind = 7  // table (8)
	CreateIndex Kind = 8  // index (8) | table (8) | unique (1) | the rest
	DropIndex   Kind = 9  // index (8)
	AlterTable  Kind = 10 // as CreateTable
	Checkpoint  Kind = 11 // nothing, and an LSN in the place of the transaction

	statistics     Kind = 12
	firstAdjacency Kind = 30
	lastAdjacency  Kind = 32

	CreateSequence Kind = 20 // length (4) | JSON
	DropSequence   Kind = 21 // sequence (8)
	AlterSequence  Kind = 22 // length (4) | JSON
	CreateFunction Kind = 23 // length (4) | JSON
	DropFunction   Kind = 24 // length (4) | name
	Grant          Kind = 27 // length (4) | JSON
	Revoke         Kind = 28 // length (4) | JSON
	DescribeTable  Kind = 29 // length (4) | JSON
	ForgetTable    Kind = 33 // table (8)
	ForgetIndex    Kind = 34 // index (8)
	DescribeIndex  Kind = 40 // length (4) | JSON
	SetSequence    Kind = 43 // sequence (8) | value (8) | the value is used (1)

	firstPage Kind = 44
	pagedRow  Kind = 45
	lastPage  Kind = 67

	// These three are Insert, Delete and Update with a commit of their own.
	insertAlone Kind = 68
	deleteAlone Kind = 69
	updateAlone Kind = 70

	lastKind Kind = 85
)

func (k Kind) isAdjacency() bool { return k >= firstAdjacency && k <= lastAdjacency }

// IsPage reports whether records of this kind change pages, which every start builds again from the rows.
func (k Kind) IsPage() bool { return k >= firstPage && k <= lastPage && k != pagedRow }

// Payload is what a record says: kind (1) | transaction (8) | fields. A field that it is too short for reads as 0.
type Payload []byte

const fieldsOffset = 1 + 8

// NewPayload returns a payload whose fields are some numbers.
func NewPayload(kind Kind, transaction uint64, fields ...uint64) Payload {
	p := binary.LittleEndian.AppendUint64(Payload{byte(kind)}, transaction)
	for _, field := range fields {
		p = binary.LittleEndian.AppendUint64(p, field)
	}
	return p
}

// Kind returns the kind. A change of a row has the same kind in a transaction and with a commit of its own.
func (p Payload) Kind() Kind {
	if k := Kind(p[0]); k < insertAlone || k > updateAlone {
		return k
	}
	return Kind(p[0]) - insertAlone + Insert
}

// Transaction returns the ID of the transaction.
func (p Payload) Transaction() uint64 { return binary.LittleEndian.Uint64(p[1:]) }

// SetHead overwrites the kind and the transaction.
func (p Payload) SetHead(kind Kind, transaction uint64) {
	p[0] = byte(kind)
	binary.LittleEndian.PutUint64(p[1:], transaction)
}

// Alone reports whether a recovery applies the record of a log at once, and waits for no commit.
func (p Payload) Alone(l Log) bool {
	if l == Catalog {
		return p.Transaction() == 0
	}
	k := Kind(p[0])
	return k == statistics || k.isAdjacency() || k >= insertAlone && k <= updateAlone
}

// Field returns one of the leading fields of 8 bytes, counted from 0.
func (p Payload) Field(i int) uint64 {
	if at := fieldsOffset + 8*i; len(p) >= at+8 {
		return binary.LittleEndian.Uint64(p[at:])
	}
	return 0
}

// Flag returns the byte that follows two fields: whether an index is unique, or the value of a sequence is used.
func (p Payload) Flag() bool { return len(p) > fieldsOffset+16 && p[fieldsOffset+16] != 0 }

// Table returns the table whose rows, columns or indexes the record changes, or 0.
func (p Payload) Table() uint64 {
	switch p.Kind() { //nolint:exhaustive // other kinds name no table
	case Insert, Delete, Update, CreateTable, DropTable, AlterTable:
		return p.Field(0)
	case CreateIndex:
		return p.Field(1)
	}
	return 0
}

// Text returns the one field of a record in the catalog that has a descriptor or a name.
func (p Payload) Text() []byte { return p[min(fieldsOffset+4, len(p)):] }
