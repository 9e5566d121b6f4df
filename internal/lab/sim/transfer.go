package sim

import (
	"io"
	"time"
)

const (
	// longestTransfer bounds how long a snapshot of a random script takes without faults.
	longestTransfer = 3 * time.Second
	// transferParts is how many parts a snapshot arrives in.
	transferParts = 20
)

// transfer is a snapshot on its way to a node. It stands still while its sender is paused or
// the connection is cut, as with TCP.
type transfer struct {
	from, to *process
	rest     []byte
	part     int           // length of a part
	every    time.Duration // time from one part to the next
}

// transferTo returns the data of a snapshot as another process receives it.
func (w *wire) transferTo(there *process, data []byte) io.Reader {
	w.p.c.transfers.Add(1)
	took := w.p.c.transfer
	if took == 0 {
		took = longestTransfer / time.Duration(1+w.p.c.net.intn(10))
	}
	return &transfer{from: w.p, to: there, rest: data, part: len(data)/transferParts + 1, every: took / transferParts}
}

// Read implements io.Reader.
func (t *transfer) Read(buffer []byte) (int, error) {
	if len(t.rest) == 0 {
		return 0, io.EOF
	}
	for wait := t.every; ; wait = 10 * time.Millisecond {
		select {
		case <-time.After(wait):
		case <-t.to.wire.done:
			return 0, errUnreachable
		}
		if err := t.from.passUnless(t.to.wire.done); err != nil {
			return 0, err
		}
		if err := t.to.pass(); err != nil {
			return 0, err
		}
		if !t.from.c.net.isCut(t.from.id, t.to.id) {
			break
		}
	}
	n := copy(buffer, t.rest[:min(t.part, len(t.rest))])
	t.rest = t.rest[n:]
	return n, nil
}
