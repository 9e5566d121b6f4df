package stream

import (
	"io"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

// OrderParameter has the order in what looks like the start of a session.
const OrderParameter = "aiondb_ha.order"

// UnknownOrder ends the error about a node of an earlier release, which does not know an order.
const UnknownOrder = ": upgrade it"

// Obeyed is the answer to an order that was carried out. A server sends more before it is ready.
var Obeyed = pgwire.Message('Z', []byte{'I'})

// AnswerOrder sends the result of an order.
func AnswerOrder(to io.Writer, err error) {
	answer := Obeyed
	if err != nil {
		answer = pgwire.Message('E', []byte("M"+err.Error()+"\x00\x00"))
	}
	_, _ = to.Write(answer) // the caller may have gone
}
