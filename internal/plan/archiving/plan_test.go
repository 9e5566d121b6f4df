package archiving

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

const size = 10

// logOf returns a log up to end. Its epochs and their forks alternate.
func logOf(end protocol.LSN, epochs ...uint64) Log {
	l := Log{End: end, SegmentSize: size}
	for pair := range slices.Chunk(append(epochs, uint64(protocol.MaxLSN)), 2) {
		l.Lineage = append(l.Lineage, protocol.Segment{Epoch: protocol.Epoch(pair[0]), End: protocol.LSN(pair[1])})
	}
	return l
}

func expect(t *testing.T, what string, got any, want string) {
	if t.Helper(); fmt.Sprint(got) != want {
		t.Errorf("%s: %v, want %s", what, got, want)
	}
}

// afterFailover returns the view of node 1, which has followed timeline 2 with 3. The archive lacks segments 3 and 4.
func afterFailover() View {
	return View{Local: 1, Primary: 1, Log: logOf(75, 2, 55, 3), Settled: true, Others: map[protocol.NodeID]Note{},
		Record: Record{Since: 2, Files: Set{{0, 2, 4}, {2, 0, 3}, {3, 5, 7}}}}
}

func TestEachFileHasOneSender(t *testing.T) {
	v := afterFailover()
	v.Held = Set{{2, 0, 5}}
	expect(t, "the primary", Decide(v).Send, "[{2 3} {2 4}]")
	v.Settled = false
	expect(t, "before the others have told", Decide(v).Send, "[]")
	v.Local, v.Settled = 3, true
	expect(t, "a replica that does not hear the primary", Decide(v).Send, "[]")
	v.OldPrimary = true
	expect(t, "beside an earlier release", Decide(v).Send, "[{2 3} {2 4}]")
	v.OldPrimary, v.Others[1] = false, Note{Epoch: 3, Offers: Set{{2, 4, 5}}, Failing: true}
	expect(t, "what the primary lacks", Decide(v).Send, "[{2 3}]")
	v.Others[2] = Note{Epoch: 3, Offers: v.Held}
	expect(t, "behind another replica", Decide(v).Send, "[]")
	v.Others[2] = Note{Epoch: 3, Offers: v.Held, Failing: true}
	expect(t, "behind one that fails", Decide(v).Send, "[{2 3}]")
	v.Primary, v.Record, v.Spooled = protocol.NoNode, Record{}, Set{{2, 1, 2}}
	expect(t, "a spool without a record or a primary", Decide(v).Send, "[{2 1}]")
}

func TestHoleLastsUntilANewerBackup(t *testing.T) {
	for _, c := range []struct {
		timeline protocol.Epoch
		start    protocol.LSN
		want     string
	}{{0, 0, "[{2 3 4}] [{2 4 5}] false"}, {2, 31, "[{2 3 4}] [{2 4 5}] false"}, {2, 41, "[] [{2 4 5}] false"},
		{3, 61, "[] [] true"}, {2, 61, "[{2 3 4}] [{2 4 5}] false"}} {
		v := afterFailover()
		v.Held, v.Refused = Set{{2, 4, 5}}, Set{{2, 4, 5}}
		v.Record.Backup = Backup{Start: protocol.Position{Timeline: c.timeline, LSN: c.start}, Stop: c.start + 1}
		p := Decide(v)
		expect(t, fmt.Sprint(v.Record.Backup.Start), fmt.Sprint(p.Lost, p.Rejected, p.Waived.Has(File{2, 4})), c.want)
		expect(t, "for older backups", fmt.Sprint(p.Send, p.Spool), "[{2 4}] [{2 4 5}]")
	}
}

func TestWaiverOutlivesARestart(t *testing.T) {
	v := afterFailover()
	v.Spooled, v.Refused = Set{{2, 3, 5}}, Set{{2, 3, 5}}
	v.Record.Backup = Backup{Start: protocol.Position{Timeline: 3, LSN: 61}, Stop: 62}
	v.Record, v.Refused = v.Record.Merge(Record{Waived: Decide(v).Waived}), nil
	expect(t, "owed and sent", fmt.Sprint(Decide(v).Owed, Decide(v).Send), "[] [{2 3} {2 4}]")
	v.Log = logOf(65, 2, 55, 3, 58, 1004)
	expect(t, "after the loss of that backup", Decide(v).Owed.Within(v.Spooled), "[{2 3 5}]")
}

// A restore to the latest timeline would silently end before it.
func TestRefusedHistoryIsAHole(t *testing.T) {
	v := View{Local: 1, Primary: 1, Log: logOf(58, 2, 55, 4), Settled: true, Refused: SetOf(History(3)),
		Record: Record{Since: 2, Backup: Backup{Start: protocol.Position{Timeline: 2, LSN: 51}, Stop: 52}}}
	expect(t, "after the last backup", Decide(v).Rejected, "[{0 3 4}]")
	v.Record.Backup = Backup{Start: protocol.Position{Timeline: 4, LSN: 56}, Stop: 57}
	expect(t, "before it", Decide(v).Rejected, "[]")
}

func TestReplicaSendsForAPrimaryThatFails(t *testing.T) {
	v := afterFailover()
	v.Log.End, v.Held, v.Queued, v.Blocked = 85, Set{{2, 4, 5}, {3, 7, 8}}, Set{{3, 7, 8}}, true
	replica := v
	replica.Local, replica.Queued = 2, nil
	sent := func() []File {
		p := Decide(v)
		replica.Others = map[protocol.NodeID]Note{1: {Epoch: 3, Offers: p.Offers, Delegated: p.Delegated}}
		return Decide(replica).Send
	}
	expect(t, "at first", sent(), "[]")
	v.Overdue = v.Queued
	expect(t, "later", sent(), "[{2 4} {3 7}]")
	v.Others[2] = Note{Epoch: 3, Offers: Set{{2, 3, 5}}, Refused: Set{{2, 3, 5}, {3, 7, 8}}}
	expect(t, "the holes if the replica fails too", Decide(v).Rejected, "[{2 3 4}]")
}

// The record cannot note such a file, so the primary would send it for ever.
func TestFileBeforeTheHorizonIsLeftToItsSpool(t *testing.T) {
	v := afterFailover()
	v.Record.Horizon, v.Held, v.Others[2] = 3, Set{{2, 0, 5}}, Note{Epoch: 3, Offers: Set{{2, 4, 5}}}
	expect(t, "sent and offered", fmt.Sprint(Decide(v).Send, Decide(v).Offers), "[] []")
}

// Progress during an outage would turn each failure into a refusal.
func TestNewTimelineIsNoProgress(t *testing.T) {
	l := logOf(75, 2, 55, 3)
	expect(t, "with all files", l.Grew(nil, Marks{Present: Set{{3, 5, 7}}}.Recycled(l, File{})), "false")
	expect(t, "after a removal", l.Grew(nil, Marks{Present: Set{{3, 6, 7}}}.Recycled(l, File{})), "true")
}

func TestRecoveryAndUpgradeNeedABackup(t *testing.T) {
	for _, v := range []View{{Log: logOf(75, 2, 55, 1003), Record: Record{Since: 2}},
		{Log: logOf(75, 2, 55, 1003), Record: Record{Since: 1003}},
		{Log: logOf(75, 1002, 55, 1003), Record: Record{Since: 1003, Upgraded: true}}} {
		expect(t, "without a backup", Decide(v).Unreachable, "true")
		v.Record.Backup = Backup{Start: protocol.Position{Timeline: 1003, LSN: 61}, Stop: 62}
		expect(t, "with one", Decide(v).Unreachable, "false")
	}
	expect(t, "after a failover", Decide(afterFailover()).Unreachable, "false")
}

func TestHistoriesOfSkippedEpochs(t *testing.T) {
	l := logOf(75, 1, 5, 2, 55, 5, 65, 1006)
	expect(t, "the files", l.Files(0).Histories(), "[{0 2 6} {0 1006 1007}]")
	expect(t, "a restore with all", l.Reach(nil), "70")
	expect(t, "without that of an unused epoch", l.Reach(SetOf(History(3))), "50")
	expect(t, "and an earlier segment", l.Reach(SetOf(History(3), File{2, 4})), "40")
	promotions := protocol.History{{Epoch: 2}, {Epoch: 3, Parent: 2, LSN: 58}, {Epoch: 5, Parent: 2, LSN: 55}}
	expect(t, "an abandoned timeline", l.Ancestors(3, promotions), "[{1 5} {2 58}]")
	expect(t, "an unused epoch", l.Ancestors(4, promotions), "[{1 5} {2 55}]")
	v := View{Local: 1, Primary: 1, Log: l, Settled: true, Held: l.Files(0),
		Record: Record{Since: 5, Files: Set{{0, 5, 6}}}}
	expect(t, "the order", Decide(v).Send, "[{5 5} {1006 6} {0 4} {0 1006}]")
}

func TestAbandonedSegmentWaitsForTheFork(t *testing.T) {
	v := afterFailover()
	v.Spooled = Set{{2, 5, 6}}
	expect(t, "after it", Decide(v).Send, "[{2 5}]")
	v.Record.Files = v.Record.Files.Without(Set{{3, 5, 6}})
	expect(t, "before it", Decide(v).Send, "[]")
}

func TestRecordTakesNoForeignEvidence(t *testing.T) {
	expect(t, "another database", Record{System: "1"}.Merge(Record{System: "2", Files: Set{{2, 0, 9}}}).Files, "[]")
	expect(t, "a time without archiving", Marks{Present: Set{{2, 6, 9}}}.Recycled(logOf(95, 2), File{2, 4}), "[{2 4 6}]")
}

// An outage of any length refuses nothing, and a row of refused files blocks no other.
func TestAttempts(t *testing.T) {
	var a Attempts
	now, names, tries := time.Unix(0, 0), []string{"a", "b", "c", "d", "e", "good"}, 0
	run := func(seconds int, accepts string) {
		for range 10 * seconds {
			now = now.Add(time.Second / 10)
			if name := a.Next(names, now); name == accepts {
				a.Accepted(now)
				names = names[:5]
			} else if name != "" {
				a.Failed(name, now, now)
				tries++
			}
		}
	}
	a.Accepted(now)
	if run(600, "none"); len(a.Refused()) > 0 || tries > 310 {
		t.Errorf("an outage has taken %d attempts, and refuses %q", tries, a.Refused())
	}
	if run(70, "good"); len(names) != 5 || len(a.Refused()) == 0 || a.Hopeless("a") {
		t.Errorf("%q are left, and %q refused", names, a.Refused())
	}
	for range 600 {
		a.Accepted(now)
		run(1, "none")
	}
	expect(t, "in the end", a.Hopeless("a"), "true")
	expect(t, "it waits", a.Next(names, now.Add(downRetry)), "")
	expect(t, "but not for ever", a.Next(names[:1], now.Add(hopelessRetry)), "a")
	a.Hurry(now)
	expect(t, "nor before an upgrade", a.Next(names[:1], now.Add(downRetry)), "a")
}

func FuzzNote(f *testing.F) {
	f.Add([]byte(`{"since":1,"epoch":3,"files":[{"t":2,"from":9,"to":1},{"t":2,"from":3,"to":4}],` +
		`"offers":[{"t":2,"from":0,"to":18446744073709551615}],"backup":{"stop":7}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		v := afterFailover()
		v.Others[2], _ = ParseNote(text)
		v.Record, v.Held = v.Record.Merge(v.Others[2].Record), Set{{2, 0, 5}}
		if sent := SetOf(Decide(v).Send...); len(sent.Without(v.Held))+len(sent.Within(v.Record.Files)) > 0 {
			t.Errorf("it sends %v", sent)
		}
	})
}
