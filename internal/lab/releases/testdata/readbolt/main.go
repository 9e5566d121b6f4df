// Command readbolt decodes one entry from standard input as raft-boltdb does.
package main

import (
	"fmt"
	"os"
	"time"

	"github.com/hashicorp/go-msgpack/codec"
)

func main() {
	var entry struct {
		Index, Term      uint64
		Type             uint8
		Data, Extensions []byte
		AppendedAt       time.Time
	}
	if err := codec.NewDecoder(os.Stdin, &codec.MsgpackHandle{}).Decode(&entry); err != nil {
		fmt.Print("unreadable")
		return
	}
	fmt.Printf("%d %s %s", entry.Index, entry.Data, entry.AppendedAt.UTC().Format(time.RFC3339Nano))
}
