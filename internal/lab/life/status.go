package life

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// NoticeWithin is how long the status may be silent about commits that no backup would restore.
	NoticeWithin = 15 * time.Second
	// maxLag is how far an archive that works may be behind. The manual promises a warning after about a minute.
	maxLag = 70 * time.Second
	// maxSampleGap is the most that one sample counts for. Without a primary there are none, and nothing is green.
	maxSampleGap = time.Second
)

// warnsOfBackups ignores other warnings: one about a node that is down would hide most of a run from the judge.
func (s Sample) warnsOfBackups() bool {
	return slices.ContainsFunc(s.Codes, func(code string) bool {
		return strings.Contains(code, "archive") || strings.Contains(code, "backup")
	})
}

// judgeStatus compares the status with the archive at each time, and with the other checks in the end.
func (r Record) judgeStatus(wrong bool) (v violations) {
	if len(r.Samples) == 0 {
		return nil
	}
	var silent, previous time.Duration
	for _, s := range r.Samples {
		if risk := r.risk(s); risk == "" || s.warnsOfBackups() {
			silent = 0
		} else if silent += min(s.At-previous, maxSampleGap); silent > NoticeWithin {
			v.add(CheckStatus, "at %.1f s, it has not warned for %v that %s", s.At.Seconds(), NoticeWithin, risk)
			break
		}
		previous = s.At
	}
	if last := r.Samples[len(r.Samples)-1]; len(last.Codes) > 0 {
		v.add(CheckStatus, "after all repairs it still warns: %s", strings.Join(last.Codes, ", "))
	} else if wrong {
		v.add(CheckStatus, "it is green in the end, although other checks fail")
	}
	return v
}

// risk returns why the newest backup would not have restored a commit at the time of a sample, or "". The usual lag of
// the archive is no risk.
func (r Record) risk(s Sample) string {
	var newest Backup
	for _, b := range r.soundBackups() {
		if b.Ended <= s.At && b.Ended > newest.Ended {
			newest = b
		}
	}
	if newest.Name == "" {
		return ""
	}
	timelines, highest := r.archived(s.At)
	for _, c := range r.Commits {
		if !c.Acked || !r.kept(c) || c.Ended > s.At || c.Before.Compare(newest.Start) < 0 {
			continue
		}
		switch number := uint64(c.Before.LSN) / r.SegmentBytes; {
		case !r.reaches(newest, c):
			return fmt.Sprintf("no backup has the major version of %v", c)
		case timelines[number] >= c.Before.Timeline: // a timeline's first file repeats the WAL before the fork
		case number < highest:
			return fmt.Sprintf("the archive has a hole at %v", c)
		case s.Archive == Down || s.At-c.Ended > maxLag:
			return fmt.Sprintf("the archive ends before %v", c)
		}
	}
	return ""
}

// archived returns the last timeline of each segment that the archive had at a time, and the highest segment. Files
// that begin in a stated loss are no part of the cluster's history.
func (r Record) archived(at time.Duration) (timelines map[uint64]protocol.Epoch, highest uint64) {
	timelines = map[uint64]protocol.Epoch{}
	for _, s := range r.Segments {
		start := protocol.Position{Timeline: s.Timeline, LSN: protocol.LSN(s.Number * r.SegmentBytes)}
		if s.Arrived <= at && !r.Lost(start) {
			timelines[s.Number], highest = max(timelines[s.Number], s.Timeline), max(highest, s.Number)
		}
	}
	return timelines, highest
}

// Archived reports whether the archive has, at a time, a file for each acknowledged commit that no loss covers.
func (r Record) Archived(at time.Duration) bool {
	timelines, _ := r.archived(at)
	return !slices.ContainsFunc(r.Commits, func(c Commit) bool {
		return c.Acked && !r.Lost(c.After) && timelines[uint64(c.Before.LSN)/r.SegmentBytes] < c.Before.Timeline
	})
}
