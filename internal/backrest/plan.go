package backrest

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/protocol"
)

// unusedEpoch ends the history file of an epoch that a failover has skipped. Earlier releases archived only that text,
// as a comment.
const unusedEpoch = "aiondb-ha: this epoch has no timeline"

var (
	historyName = regexp.MustCompile(`^[0-9A-F]{8}\.history$`)
	segmentDir  = regexp.MustCompile(`^[0-9A-F]{16}$`)
	segmentName = regexp.MustCompile(`^([0-9A-F]{24})-[0-9a-f]{40}(\.\w+)?$`)
	historyLine = regexp.MustCompile(`(?m)^[ \t]*(\d{1,10})\s+([0-9A-F]+/[0-9A-F]+)`)
)

// Plan is how a restore reaches its target.
type Plan struct {
	Major int // the version of PostgreSQL that it needs

	stanza string
	backup Backup
	spares []Backup // the earlier ones that lead to the target too, the latest first
	target Target
	branch
}

// String describes the plan in a message.
func (p Plan) String() string {
	p.target.Timeline = p.timeline
	return fmt.Sprintf("the backup %s, and the WAL up to %s", p.backup.Label, p.target)
}

// branch is a timeline in the archive.
type branch struct {
	timeline protocol.Epoch
	lineage  protocol.Lineage // without ancestors if the archive lacks their history
	last     string           // its last WAL file; "": it has none yet
}

// Plan chooses the timeline for a target, and the last backup that leads there. It only reads.
//
// PostgreSQL's "latest" would not do. It stops silently at the first gap in the history files, which a recovery leaves,
// and takes the file of an unused epoch for a timeline.
func (t Tool) Plan(ctx context.Context, target Target) (p Plan, _ error) {
	s, err := t.stanza(ctx)
	if err != nil {
		return p, err
	} else if len(s.Backup) == 0 {
		return p, fmt.Errorf("%s has no finished backup", t.Options.Location())
	} else if first := s.Backup[0]; !slices.ContainsFunc(s.Backup, target.follows) { // an abandoned one may end later
		return p, fmt.Errorf("the oldest backup ended at %s (%s), after the target %s: choose a later one",
			first.ended().Format(timeLayout), first.LSN.Stop, target)
	}
	p.stanza, p.target = s.Name, target
	for _, db := range slices.Backward(s.DB) {
		backups := slices.DeleteFunc(slices.Clone(s.Backup), func(b Backup) bool {
			return b.Database.ID != db.ID || !target.follows(b)
		})
		if len(backups) == 0 && target == (Target{}) {
			return p, fmt.Errorf("no backup was taken since the upgrade to PostgreSQL %s, so none leads to the end of the "+
				"archive: name an earlier time with --to", db.Version)
		} else if len(backups) == 0 {
			continue
		}
		p.Major, _ = strconv.Atoi(db.Version) // an earlier one than 10 gets programs that refuse it
		dir := fmt.Sprintf("archive/%s/%s-%d", s.Name, db.Version, db.ID)
		if p.branch, err = t.findBranch(ctx, dir, target.Timeline); err != nil {
			return p, err
		}
		for _, b := range slices.Backward(backups) {
			if b.liesOn(p.lineage) {
				p.spares = append(p.spares, b)
			}
		}
		if len(p.spares) > 0 {
			p.backup, p.spares = p.spares[0], p.spares[1:]
			return p, nil
		}
		if target.Timeline == 0 {
			return p, fmt.Errorf("the archive has no history that leads from a backup to its last timeline, %d: "+
				"if the cluster runs, wait for its next backup. --timeline %d follows that of the last backup, without the "+
				"commits of later ones", uint64(p.timeline), uint64(backups[len(backups)-1].timeline()))
		}
	}
	return p, fmt.Errorf("no backup leads to %s: leave out --timeline, or name another one", target)
}

// findBranch returns a timeline of an archive. For 0, that is the highest one that a server has been promoted to.
func (t Tool) findBranch(ctx context.Context, dir string, wanted protocol.Epoch) (b branch, _ error) {
	names, err := t.list(ctx, dir)
	if err != nil {
		return b, err
	}
	// The history file of a timeline sorts before its directories.
	for _, name := range slices.Backward(names) {
		switch timeline := timelineOf(name); {
		case wanted != 0 && timeline != wanted || timeline < b.timeline:
		case segmentDir.MatchString(name) && b.last == "":
			files, err := t.list(ctx, dir+"/"+name)
			if err != nil {
				return b, err
			}
			for _, file := range files {
				if found := segmentName.FindStringSubmatch(file); found != nil {
					b.timeline, b.last = timeline, found[1]
				}
			}
		case historyName.MatchString(name):
			text, err := t.run(ctx, "repo-get", dir+"/"+name)
			if err != nil {
				return b, err
			} else if b.lineage = ancestors(string(text)); len(b.lineage) > 0 {
				b.timeline = timeline
			}
		}
	}
	b.lineage = append(b.lineage, protocol.Segment{Epoch: b.timeline, End: protocol.MaxLSN})
	return b, nil
}

// ancestors returns the timelines in a history file, and none for that of an unused epoch. An earlier restore can have
// ended before the forks of earlier lines, and then cuts those timelines.
func ancestors(history string) (l protocol.Lineage) {
	if strings.HasSuffix(strings.TrimSpace(history), unusedEpoch) {
		return nil
	}
	for _, found := range historyLine.FindAllStringSubmatch(history, -1) {
		timeline, _ := strconv.ParseUint(found[1], 10, 64) // it has matched
		l = append(l, protocol.Segment{Epoch: protocol.Epoch(timeline), End: parseLSN(found[2])})
	}
	for i := len(l) - 1; i > 0; i-- {
		l[i-1].End = min(l[i-1].End, l[i].End)
	}
	return l
}
