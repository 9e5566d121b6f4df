package pgwire

import (
	"context"
	"slices"
	"strconv"
)

// QueryPrepared is Query for statements that are repeated: the server parses and plans each only once. It keeps them
// until the end of the session, so their number must be bounded.
func (c *Conn) QueryPrepared(ctx context.Context, statements ...string) ([][]string, error) {
	const end, none = "\x00", "\x00\x00" // of a text; an empty list
	var messages []byte
	add := func(kind byte, body string) { messages = append(messages, Message(kind, []byte(body))...) }
	prepared := c.prepared
	for _, statement := range statements {
		at := slices.Index(prepared, statement)
		name := strconv.Itoa(at) + end
		if at < 0 {
			name, prepared = strconv.Itoa(len(prepared))+end, append(prepared, statement)
			add('C', "S"+name) // a call that has failed may have used the name
			add('P', name+statement+end+none)
		}
		add('B', end+name+none+none+none)
		add('E', end+none+none) // without a limit of rows
	}
	add('S', "")
	rows, err := c.exchange(ctx, messages)
	if c.prepared = prepared; err != nil {
		c.prepared = nil
	}
	return rows, err
}
