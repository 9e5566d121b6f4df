package stream

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

// A receiver tells the primary in a reply how far it is: after the type, the length and a letter come the
// ends of the WAL that it has written, flushed and replayed, a time, and whether it wants an answer.
const (
	messageHead = 5 // bytes of the type and the length of any message after the first
	replyHead   = "d\x00\x00\x00\x26r"
	replyLen    = 39
	writtenEnd  = len(replyHead) + 8
	replayedEnd = writtenEnd + 2*8
)

// copyReplies copies the messages of a receiver, except for replies that only say that WAL was written.
// Another reply follows as soon as the WAL is flushed, and each wakes two processes at the primary. No WAL is
// flushed while a replica gets its last file again, so one of those replies passes at each poll.
// Commands pass through edit, which drops one by returning nil. A reply asks for an answer if the primary is quiet,
// because an idle primary sends nothing, like one that is cut off.
func copyReplies(up io.Writer, down io.Reader, edit func([]byte) []byte, quiet func() bool) error {
	in, out := bufio.NewReaderSize(down, relayBuffer), bufio.NewWriterSize(up, relayBuffer)
	last := make([]byte, replyLen)
	var skipping time.Time // since when all replies were left out
	for {
		head, err := in.Peek(messageHead)
		if err != nil {
			return err
		}
		to, size := io.Writer(out), int64(binary.BigEndian.Uint32(head[1:]))+1
		if size < messageHead {
			return fmt.Errorf("a message of %d bytes", size)
		}
		if head[0] == 'Q' {
			command, err := in.Peek(int(size))
			if err != nil {
				return err
			}
			if edited := edit(command[messageHead:]); edited != nil {
				_, _ = out.Write(pgwire.Message('Q', edited)) // Flush reports an error
			}
			to = io.Discard
		} else if size == replyLen {
			reply, err := in.Peek(replyLen)
			if err != nil {
				return err
			}
			if bytes.HasPrefix(reply, []byte(replyHead)) {
				needless := onlyWritten(last, reply)
				if needless && skipping.IsZero() {
					skipping = time.Now()
				}
				if needless && time.Since(skipping) < pace.Poll {
					to = io.Discard
				} else if skipping = (time.Time{}); bytes.Equal(last[:writtenEnd], reply[:writtenEnd]) && quiet() {
					reply[replyLen-1] = 1 // in the buffer
				}
				copy(last, reply)
			}
		}
		if _, err := io.CopyN(to, in, size); err != nil {
			return err
		}
		if in.Buffered() == 0 {
			if err := out.Flush(); err != nil {
				return err
			}
		}
	}
}

// onlyWritten reports whether a reply has no other news than that WAL was written. A reply without any news is
// a sign of life, and not needless.
func onlyWritten(last, reply []byte) bool {
	return !bytes.Equal(last[:writtenEnd], reply[:writtenEnd]) &&
		bytes.Equal(last[writtenEnd:replayedEnd], reply[writtenEnd:replayedEnd]) && reply[replyLen-1] == 0
}
