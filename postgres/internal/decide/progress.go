package decide

import (
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// UndefinedFile is the SQLSTATE of a primary that no longer has a WAL or history file.
	UndefinedFile = "58P01"
	// StandstillAfter is how long WAL may fail to arrive on a direct stream before the relay is the better way.
	StandstillAfter = time.Second
)

// Progress is what the relay has seen of the WAL receiver. It needs neither SQL nor the server's log.
type Progress struct {
	Asking    bool           // the receiver is connected, so the server has replayed the WAL that it had
	Open      bool           // there is a connection to a primary
	Working   bool           // that connection has brought the replay on, or has lasted
	Silent    time.Duration  // since the receiver last said anything on it
	Fed       time.Time      // when the primary last did
	Epoch     protocol.Epoch // of that primary
	Flushed   protocol.LSN
	Replayed  protocol.LSN
	Fruitless int           // connections in a row that the primary accepted, and that never worked
	Refusal   *pgwire.Error // the last error of the primary since one worked

	// Of a direct stream, the primary's node says how far it is, four times a second. Replayed is 0.
	Direct bool
	Behind time.Duration // for so long, that node has seen WAL that does not arrive
}
