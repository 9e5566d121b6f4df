package stream

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

// parcelParameter names a file that one node asks of another, in what looks like the start of a session. The answer
// is its size in 8 bytes, and its contents. The size 0 means that the node has no such file.
const parcelParameter = "aiondb_ha.parcel"

// ErrNoParcel means that a node has answered, and lacks the file.
var ErrNoParcel = errors.New("it does not have the list of the new files")

// sendParcel answers a request for a file, which is nil if there is none.
func sendParcel(node io.Writer, file *os.File) error {
	if file == nil {
		return binary.Write(node, binary.BigEndian, int64(0))
	}
	defer file.Close()
	info, err := file.Stat()
	if err == nil {
		err = binary.Write(node, binary.BigEndian, info.Size())
	}
	if err == nil {
		_, err = io.Copy(node, file)
	}
	return err
}

// FetchParcel asks the usher at the other end of a new connection for a file, and closes the connection. It gives up
// when nothing has arrived for patience.
func FetchParcel(ctx context.Context, usher net.Conn, name string, patience time.Duration, to io.Writer) error {
	defer usher.Close()
	defer context.AfterFunc(ctx, func() { _ = usher.Close() })()
	from := patientReader{usher, patience}
	if _, err := io.ReadFull(from, make([]byte, 1)); err != nil {
		return fmt.Errorf("its server does not run: %w", err)
	}
	if _, err := usher.Write(pgwire.NewStartup(parcelParameter, name).Bytes()); err != nil {
		return err
	}
	var size int64
	if err := binary.Read(from, binary.BigEndian, &size); err != nil {
		return err
	} else if size <= 0 {
		return ErrNoParcel
	}
	_, err := io.CopyN(to, from, size)
	return err
}

type patientReader struct {
	conn     net.Conn
	patience time.Duration
}

func (r patientReader) Read(p []byte) (int, error) {
	if err := r.conn.SetReadDeadline(time.Now().Add(r.patience)); err != nil {
		return 0, err
	}
	return r.conn.Read(p)
}
