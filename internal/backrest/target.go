package backrest

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/textinput"
	"github.com/aiondb/aiondb-ha/protocol"
)

// timeLayout is how PostgreSQL writes a time.
const timeLayout = "2006-01-02 15:04:05.999999-07"

// Target is where a restore stops. The zero value means the end of the archive.
type Target struct {
	Time     time.Time
	LSN      protocol.LSN
	Timeline protocol.Epoch // 0: the latest
}

// Set reads a time or a WAL position. A time needs its zone, because a guess could restore the accident too.
func (t *Target) Set(text string) error {
	text = strings.ToUpper(textinput.Unquote(text))
	if t.Time, t.LSN = (time.Time{}), parseLSN(text); t.LSN != 0 {
		return nil
	}
	text = strings.NewReplacer("UTC", "Z", "GMT", "Z", "T", " ").Replace(text)
	for _, clock := range []string{"15:04:05", "15:04:05 ", "15:04", "15:04 "} {
		for _, zone := range []string{"Z07:00", "Z0700", "Z07"} {
			if at, err := time.Parse("2006-01-02 "+clock+zone, text); err == nil && at.Unix() > 0 {
				t.Time = at.UTC()
				return nil
			}
		}
	}
	return errors.New("want a time with its zone, such as '2030-01-31 14:05:00+01', or a WAL position such as 0/3000148")
}

func (t Target) isEnd() bool { return t.Time.IsZero() && t.LSN == 0 }

// follows reports whether a backup has ended before the target.
func (t Target) follows(b Backup) bool {
	return (t.Time.IsZero() || !b.ended().After(t.Time)) && (t.LSN == 0 || parseLSN(b.LSN.Stop) <= t.LSN)
}

// String names the target in a message.
func (t Target) String() string {
	text := "the end of the archive"
	if t.LSN != 0 {
		text = formatLSN(t.LSN)
	} else if !t.Time.IsZero() {
		text = t.Time.UTC().Format(timeLayout)
	}
	if t.Timeline != 0 {
		text += fmt.Sprintf(" on timeline %d", uint64(t.Timeline))
	}
	return text
}
