package archive

import (
	"bytes"
	"context"
	"errors"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/plan/archiving"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// quietFor is how long the keeper leaves the disk to a failover after the primary has changed.
	quietFor = 300 * time.Millisecond
	// settleAfter is the time for each node to notice a new primary, make a round, and be asked for its note.
	settleAfter = 3 * time.Second
	// rereadAfter is how long the times of the directories are trusted to show a change.
	rereadAfter = 30 * time.Second
)

// errNoWAL means that the node has no WAL of the cluster at the moment.
var errNoWAL = errors.New("the data is missing, foreign, or being replaced")

// reign is a primary with its epoch. It is zero while there is none.
type reign struct {
	primary protocol.NodeID
	epoch   protocol.Epoch
}

// signs is what is cheap to observe, and changes whenever there is something to do.
type signs struct {
	reign
	server          *process.Postmaster
	segment         archiving.File // that is being written
	status, spooled time.Time      // when those directories changed
	unfinished      bool           // see archiving.Unfinished
}

// observer reads the files of a server and the notes of other nodes, and keeps the record.
type observer struct {
	locator  *data.Locator
	peers    *session.Peers
	spool    *spool
	sender   sender
	memory   memory
	promoted role.Shared[[]protocol.Epoch] // the primacies since the last observation; it needs no other lock

	standing role.Standing
	cluster  archiving.Peers
	mode     string // archive_mode of the last server; "": none has run
	segment  naming // 0: unknown
	signs    signs
	notes    map[protocol.NodeID][]byte
	busy     bool      // the next round has work, whatever the signs say
	began    time.Time // of the reign
	read     time.Time // when the files were last read

	queue   []string  // of the server's archiver
	moved   time.Time // when the queue was last empty, or lost a file
	failing string    // the file in it that the server fails to archive
}

// sight is the result of an observation.
type sight struct {
	archiving.View
	naming
	spooled  []string
	strange  []string // spooled segments that are damaged, or of another database
	marks    archiving.Marks
	follows  bool // the WAL of this node is on the timeline of the primary
	progress bool // the archive has accepted a file since the last observation
	own      archiving.Log

	diversion diversion
}

func (s sight) names(all []archiving.File) (names []string) {
	for _, f := range all {
		names = append(names, s.name(f))
	}
	return names
}

func (o *observer) archives() bool { return o.mode != "" && o.mode != "off" }

func (o *observer) leads() bool { return o.signs.primary == o.locator.Server.Node }

// pause returns the time until the next round. The sooner the other nodes learn of an archived file, the fewer second
// copies follow a crash.
func (o *observer) pause() time.Duration {
	if o.archives() && (time.Since(o.began) < settleAfter || len(o.queue) > 0 && time.Since(o.moved) < pace.PollSlow) {
		return pace.Poll
	}
	return pace.PollSlow
}

// glance reports whether the files are worth reading. It takes three system calls, and none without an archive.
func (o *observer) glance(cluster archiving.Peers) bool {
	s, now := o.locator.Server, o.locator.Role.Look()
	seen := signs{server: s.Current()}
	switch {
	case now.Sealed.LSN != 0:
		seen.reign = reign{s.Node, now.Sealed.Timeline}
	case now.Primacy != nil && now.Phase != role.Promoting:
		seen.reign = reign{s.Node, now.Primacy.Epoch}
	case now.Primacy == nil && now.Target.Named():
		seen.reign = reign{now.Target.Primary, now.Target.Epoch()}
	}
	if seen.reign != o.signs.reign || o.began.IsZero() {
		o.began = time.Now()
	}
	if seen.server != nil {
		o.mode = seen.server.Launch.ArchiveMode()
	}
	if o.segment != 0 {
		end := o.locator.Store.WAL.Last()
		seen.segment = archiving.File{Timeline: end.Timeline, Number: uint64(end.LSN) / uint64(o.segment)}
	}
	var notes map[protocol.NodeID][]byte
	if o.archives() {
		seen.status, seen.spooled = modified(o.spool.status("")), modified(o.spool.path(""))
		seen.unfinished = o.unfinished()
		if cluster.Notes != nil {
			notes = cluster.Notes()
		}
	}
	o.busy = o.busy || seen != o.signs || !maps.EqualFunc(notes, o.notes, bytes.Equal) || time.Since(o.read) > rereadAfter
	o.standing, o.cluster, o.signs, o.notes = now, cluster, seen, notes
	return o.busy
}

// quiet reports whether a failover or a handover may be under way.
func (o *observer) quiet() bool {
	return time.Since(o.began) < quietFor || o.signs.primary == protocol.NoNode && time.Since(o.began) < settleAfter ||
		o.standing.Primacy != nil && o.standing.Phase != role.Serving
}

// modified returns when a file changed, or zero.
func modified(path string) time.Time {
	if info, err := os.Stat(path); err == nil {
		return info.ModTime()
	}
	return time.Time{}
}

// ownLog returns the WAL of this node, and makes the record that of its database.
func (o *observer) ownLog(ctx context.Context) (archiving.Log, error) {
	s, held := o.locator.Server, o.locator.Store.Look()
	if held.Origin.Foreign != "" { // its timelines may have the IDs of ours
		o.memory = memory{Record: archiving.Record{System: o.memory.System}}
	}
	if held.State != data.HasData || held.Rejoin != nil || held.Origin.Foreign != "" {
		o.forgetMarks()
		return archiving.Log{}, errNoWAL
	}
	if o.segment == 0 || held.System != o.memory.System {
		w, err := wal.Open(s.Data())
		if err != nil {
			return archiving.Log{}, err
		}
		o.segment = naming(w.SegmentSize)
		o.memory.identify(held.System, s.Programs().Major)
	}
	_, _ = o.locator.Position(ctx) // it brings the tracker up to date; an earlier end only leaves files for later
	end := o.locator.Store.WAL.Last()
	if len(end.Lineage) == 0 || o.leads() && end.Timeline != o.signs.epoch {
		return archiving.Log{}, errNoWAL
	}
	return archiving.Log{Lineage: end.Lineage, End: end.LSN, SegmentSize: uint64(o.segment)}, nil
}

// noteOff records how far a primary has written without an archive, if the cluster has had one.
func (o *observer) noteOff(ctx context.Context) {
	had := o.memory.Since != 0
	if o.cluster.Notes != nil {
		for _, text := range o.cluster.Notes() {
			note, _ := archiving.ParseNote(text) // an earlier release has none
			had = had || note.Since != 0
		}
	}
	if !had || !o.leads() {
		return
	}
	if own, err := o.ownLog(ctx); err == nil {
		o.memory.Off = archiving.File{Timeline: own.Epoch(), Number: uint64(own.End) / own.SegmentSize}
	}
}

// observe reads the files and the notes of the last glance, and brings the record up to date.
func (o *observer) observe(ctx context.Context) (s sight, err error) {
	server := o.locator.Server
	if s.own, err = o.ownLog(ctx); err != nil {
		return s, err
	}
	s.naming, s.Local, s.Primary, s.Log = o.segment, server.Node, o.signs.primary, s.own
	s.Settled = time.Since(o.began) > server.Distances.To().Extend(settleAfter)
	if s.follows = s.own.Epoch() == o.signs.epoch; !s.follows && s.Primary != protocol.NoNode {
		l := o.standing.Target.Lineage
		if s.Log.Lineage, s.Log.End = l, 0; len(l) > 1 {
			s.Log.End = l[len(l)-2].End
		}
	}
	// A file gets into the spool before it gets its mark, so the spool is read last.
	present, err := files.Names(o.spool.inWAL(""), func(string) bool { return true })
	status, unlisted := files.Names(o.spool.status(""), func(string) bool { return true })
	spooled, unread := o.spool.names()
	if now := o.locator.Role.Look(); now.Cuts != o.standing.Cuts || now.Cutting != 0 || now.Primacy != o.standing.Primacy {
		return s, errNoWAL
	} else if err = errors.Join(err, unlisted, unread); err != nil {
		return s, err
	}
	s.marks = archiving.Marks{Present: s.set(present), Done: s.set(marked(status, done)), Taken: s.set(spooled)}
	before := o.memory.Files
	o.learnFromServer(s)
	if s.diversion = o.readDiversion(); !s.diversion.discards {
		o.learnBackups(present)
	}
	after := o.memory.Files
	if s.diversion.any() && s.Log.Grew(before, after) {
		o.learnDiversion(s.own)
	}
	if o.learnFromOthers(&s); !o.leads() { // what a replica has sent does not show that the primary reaches the archive
		after = o.memory.Files
	}
	s.Record, s.progress = o.memory.Record, s.Log.Grew(before, after)

	s.Held = s.marks.Present.Within(s.own.Files(0)).Segments()
	if s.follows {
		s.Held = s.Held.With(s.own.Files(0).Histories()...)
	}
	o.sortSpool(&s, spooled)
	o.watchQueue(ctx, &s, marked(status, ready))
	return s, nil
}

// learnFromServer records what the server has archived as primary.
func (o *observer) learnFromServer(s sight) {
	m := &o.memory
	var led []protocol.Epoch
	o.promoted.Update(func(all *[]protocol.Epoch) { led, *all = *all, nil })
	m.learn(archiving.Record{Files: s.marks.Accepted(s.own, m.Led)})
	if o.cluster.Notes == nil { // nobody tells what other primaries have archived
		m.Since, led = 0, nil
	}
	if o.leads() {
		led = append(led, s.own.Epoch())
		m.learn(archiving.Record{Files: s.marks.Recycled(s.own, m.Off)})
	}
	for _, m.Led = range led {
		m.learn(archiving.Record{Since: m.Led, Files: s.marks.Accepted(s.own, m.Led)})
	}
	if m.Led < s.own.Epoch() {
		m.Led = 0
	}
}

// forgetMarks ends the trust in archive_status, because a rewind or a copy brings the marks of another server.
func (o *observer) forgetMarks() {
	o.memory.Led = 0
	o.promoted.Set(nil)
}

// learnBackups records the base backups whose history files are among some names in pg_wal.
func (o *observer) learnBackups(names []string) {
	for _, name := range names {
		if !strings.HasSuffix(name, backupSuffix) {
			continue
		}
		path := o.spool.inWAL(name)
		at := modified(path).UTC()
		text, _ := o.locator.Server.Account().ReadFile(path) // the next backup removes it
		doubtful := bytes.Contains(text, []byte("\nLABEL: pgBackRest ")) && o.unfinished()
		if b, is := parseBackup(string(text)); is && !doubtful {
			b.At = at
			o.memory.learn(archiving.Record{Backup: b})
		}
	}
}

func (o *observer) unfinished() bool {
	return files.Exists(o.locator.Server.Path(archiving.Unfinished))
}

// learnFromOthers merges the records of the other nodes.
func (o *observer) learnFromOthers(s *sight) {
	s.Others = map[protocol.NodeID]archiving.Note{}
	for id, text := range o.notes {
		if len(text) == 0 && id == s.Primary {
			s.OldPrimary = true
		} else if note, err := archiving.ParseNote(text); err == nil {
			s.Others[id], o.memory.Record = note, o.memory.Merge(note.Record)
		}
	}
	if s.OldPrimary && s.follows && o.peers.Trusted &&
		(o.memory.Since == 0 || len(s.own.Of(s.own.Epoch()).Segments().Without(o.memory.Files)) > 0 || !s.Settled) {
		o.learnFromOldPrimary(*s)
	}
}

// learnFromOldPrimary reads the marks and the last backup of a primary whose node keeps no record.
func (o *observer) learnFromOldPrimary(s sight) {
	t := o.standing.Target
	ctx, cancel := context.WithTimeout(t.Current, o.locator.Server.Distances.To(t.Primary).Answer())
	defer cancel()
	rows, err := o.peers.Ask(ctx, t.Peer(), `SELECT pg_walfile_name(pg_current_wal_lsn())
		WHERE current_setting('archive_mode') <> 'off' UNION ALL SELECT '' ORDER BY 1 DESC LIMIT 1;
		SELECT pg_ls_dir('pg_wal', true, false); SELECT pg_ls_dir('pg_wal/archive_status', true, false);
		SELECT encode(pg_read_binary_file('pg_wal/' || name, 0, 4096, true), 'escape')
		FROM pg_ls_dir('pg_wal', true, false) name WHERE name LIKE '%.backup'`)
	if err != nil || len(rows) == 0 { // the next round asks again
		return
	}
	names, epoch := slices.Concat(rows...), s.own.Epoch()
	if current, _ := s.file(names[0]); current.Timeline == epoch {
		m := archiving.Marks{Present: s.set(names), Done: s.set(marked(names, done))}
		o.memory.learn(archiving.Record{Since: epoch,
			Files: m.Accepted(s.own, epoch).With(m.Recycled(s.own, archiving.File{})...)})
	}
	for _, text := range names {
		if b, is := parseBackup(text); is {
			o.memory.learn(archiving.Record{Backup: b})
		}
	}
}

// sortSpool sets aside the segments that would take the name of one of this database's. Those from before a major
// upgrade have earlier names.
func (o *observer) sortSpool(s *sight, names []string) {
	for _, name := range names {
		if f, is := s.file(name); is && !f.IsHistory() && f.Timeline >= s.Record.Since &&
			wal.SystemOfSegment(o.spool.path(name), f.Number) != s.Record.System {
			s.strange = append(s.strange, name)
		} else {
			s.spooled = append(s.spooled, name)
		}
	}
	s.Spooled = s.set(s.spooled)
}

// watchQueue observes the server's archiver. It sends a query only while the queue stands still.
func (o *observer) watchQueue(ctx context.Context, s *sight, queue []string) {
	if !o.leads() && o.mode != "always" {
		queue = nil
	}
	slices.Sort(queue)
	left := func(name string) bool { _, waits := slices.BinarySearch(queue, name); return !waits }
	if len(o.queue) == 0 || slices.ContainsFunc(o.queue, left) {
		o.moved = time.Now()
	}
	if o.queue = queue; len(queue) > 0 && time.Since(o.moved) >= pace.Poll && o.signs.server != nil {
		if a := o.sender.ask(ctx); a != (archiver{}) {
			o.failing = a.failing
		}
	}
	if left(o.failing) {
		o.failing = ""
	}
	if !o.leads() {
		return
	}
	s.Queued, s.Blocked = s.set(queue), o.failing != "" || o.standing.Sealed.LSN != 0
	// The listing can miss a mark that is being renamed, and the last segment is complete just before it gets one.
	unmarked := s.own.Of(s.own.Epoch()).Within(s.marks.Present).Without(s.marks.Done).Without(s.Queued)
	for f := range unmarked.Without(s.Record.Files).All() {
		path := o.spool.status(s.name(f))
		fresh := !f.IsHistory() && time.Since(modified(o.spool.inWAL(s.name(f)))) < settleAfter
		if files.Exists(path+ready) || files.Exists(path+done) || fresh {
			s.Queued = s.Queued.With(archiving.SetOf(f)...)
		}
	}
}
