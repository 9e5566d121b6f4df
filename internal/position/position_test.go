package position

import (
	"fmt"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

func FuzzForPostgres(f *testing.F) {
	f.Add(uint64(3), uint64(0x3000060), "at 0/3000060")
	f.Add(uint64(0), uint64(protocol.MaxLSN), "timeline 1, LSN 1A/0, timeline 2, LSN 99999999999999999999")
	f.Fuzz(func(t *testing.T, timeline, lsn uint64, rest string) {
		p := protocol.Position{Timeline: protocol.Epoch(timeline), LSN: protocol.LSN(lsn)}
		got := ForPostgres(Text(p) + ". " + rest)
		want := fmt.Sprintf("timeline %d, LSN %X/%X. %s", timeline, lsn>>32, uint32(lsn), ForPostgres(rest))
		if got != want || ForPostgres(got) != got || !In(rest) && ForPostgres(rest) != rest {
			t.Errorf("got %q, and then %q; want %q", got, ForPostgres(got), want)
		}
	})
}
