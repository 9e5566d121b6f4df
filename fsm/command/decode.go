package command

import (
	"fmt"
	"math"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Decode reads a command in any JSON form, with any white space, order of fields and
// escapes. The result shares no memory with data.
//
// Every field of the command must be present exactly once, and there must be no
// other. Numbers must be non-negative integers without a point or exponent, within
// the range of the field. Text must be UTF-8. AionDB ignores unknown fields; the
// package comment explains why Decode does not.
func Decode(data []byte) (Command, error) {
	if len(data) > MaxCommandLen {
		return nil, tooLong(len(data))
	}
	p := parser{in: data}
	c, err := p.command()
	if err == nil {
		err = p.end()
	}
	if err != nil {
		return nil, fmt.Errorf("%w: byte %d: %w", ErrMalformed, p.at, err)
	}
	return c, nil
}

// command reads "Noop" or an object whose only member is the command.
func (p *parser) command() (Command, error) {
	if p.peek() == '"' {
		name, err := p.text()
		if err != nil {
			return nil, err
		}
		switch {
		case name == nameNoop:
			return Noop{}, nil
		case kindOf(name) != nil:
			return nil, fmt.Errorf("%s has no fields", name)
		}
		return nil, unknown("command", name)
	}
	if err := p.eat('{'); err != nil {
		return nil, err
	}
	name, err := p.name()
	if err != nil {
		return nil, err
	}
	k := kindOf(name)
	if k == nil {
		return nil, unknown("command", name)
	}
	c, err := k.read(p)
	if err != nil {
		return nil, err
	}
	if p.peek() == ',' {
		return nil, fmt.Errorf("more than one command")
	}
	return c, p.eat('}')
}

// maxShownName bounds the part of an unknown name that an error contains, in bytes.
const maxShownName = 64

func unknown(what, name string) error {
	return fmt.Errorf("%w %s %q", ErrUnknown, what, name[:min(len(name), maxShownName)])
}

// field is a required field and the function that reads its value.
type field struct {
	name string
	read func(*parser) error
}

// fields reads an object with exactly the fields in want, in any order.
func (p *parser) fields(want ...field) error {
	if err := p.eat('{'); err != nil {
		return err
	}
	var seen uint // bit i: want[i] has been read
	for first := true; p.peek() != '}'; first = false {
		if !first {
			if err := p.separator(); err != nil {
				return err
			}
		}
		name, err := p.name()
		if err != nil {
			return err
		}
		i := 0
		for i < len(want) && want[i].name != name {
			i++
		}
		if i == len(want) {
			return unknown("field", name)
		}
		if seen&(1<<i) != 0 {
			return fmt.Errorf("field %s occurs twice", name)
		}
		seen |= 1 << i
		if err := want[i].read(p); err != nil {
			return fmt.Errorf("field %s: %w", name, err)
		}
	}
	for i, f := range want {
		if seen&(1<<i) == 0 {
			return fmt.Errorf("field %s is missing", f.name)
		}
	}
	return p.eat('}')
}

func u64(to *uint64) func(*parser) error {
	return func(p *parser) (err error) {
		*to, err = p.number(math.MaxUint64)
		return err
	}
}

func u32(to *uint32) func(*parser) error {
	return func(p *parser) error {
		n, err := p.number(math.MaxUint32)
		*to = uint32(n)
		return err
	}
}

func node(to *protocol.NodeID) func(*parser) error {
	return func(p *parser) error {
		n, err := p.number(math.MaxUint64)
		*to = protocol.NodeID(n)
		return err
	}
}

func text(to *string) func(*parser) error {
	return func(p *parser) (err error) {
		*to, err = p.text()
		return err
	}
}

func byteString(to *[]byte) func(*parser) error {
	return func(p *parser) (err error) {
		*to, err = p.byteString()
		return err
	}
}

// optional reads a byte string or null. For null it sets absent.
func optional(to *[]byte, absent *bool) func(*parser) error {
	return func(p *parser) error {
		if p.peek() == 'n' {
			*absent = true
			return p.word("null")
		}
		return byteString(to)(p)
	}
}
