package life

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Check names a promise.
type Check string

// The promises.
const (
	CheckRows     Check = "rows"     // each node has the acknowledged commits
	CheckAmcheck  Check = "amcheck"  // and intact tables and indexes
	CheckRestore  Check = "restore"  // each backup restores exactly the commits that it should
	CheckConsumer Check = "consumer" // a logical consumer has every commit, or an error
	CheckStatus   Check = "status"   // the status warns while something is wrong, and not for ever
	CheckEvidence Check = "evidence" // the record has something for each other check
)

// Violation is a broken promise.
type Violation struct {
	Check Check
	Text  string
}

func (v Violation) String() string { return string(v.Check) + ": " + v.Text }

type violations []Violation

func (v *violations) add(c Check, format string, args ...any) {
	*v = append(*v, Violation{c, fmt.Sprintf(format, args...)})
}

// Judge returns the promises that a record shows to be broken.
func Judge(r Record) []Violation {
	wrong := slices.Concat(r.judgeNodes(), r.judgeBackups(), r.judgeConsumers())
	return slices.Concat(wrong, r.judgeStatus(len(wrong) > 0), r.judgeEvidence())
}

// Lost reports whether a recovery has stated the loss of the WAL that ends at a position.
func (r Record) Lost(p protocol.Position) bool {
	return slices.ContainsFunc(r.Losses, func(l Loss) bool { return l.covers(p) })
}

// kept reports whether the cluster has a commit in the end.
func (r Record) kept(c Commit) bool { return r.Rows[c.ID] != 0 }

// reaches reports whether the WAL that a backup can replay has a commit. That of a later major version does not count.
func (r Record) reaches(b Backup, c Commit) bool { return r.kept(c) && r.Rows[c.ID] <= b.Major }

// Targets returns the times to which a backup can be restored: from its end until the last commit that it reaches.
// PostgreSQL fails unless it finds a commit after the target. There are none unless from < to.
func (r Record) Targets(b Backup) (from, to time.Duration) {
	for _, c := range r.Commits {
		if r.reaches(b, c) {
			to = max(to, c.Began)
		}
	}
	return b.Ended, to
}

// compare checks that rows has each commit that it must have, and only those that it may have.
func (r Record) compare(check Check, what string, rows Rows, must, may func(Commit) bool) (v violations) {
	var missing, extra []Commit
	unknown := maps.Clone(rows)
	for _, c := range r.Commits {
		delete(unknown, c.ID)
		if has := rows[c.ID] != 0; !has && must(c) {
			missing = append(missing, c)
		} else if has && !may(c) {
			extra = append(extra, c)
		}
	}
	if len(missing) > 0 {
		v.add(check, "%s has %d commits, and lacks %s", what, len(rows), describe(missing))
	}
	if len(extra) > 0 {
		v.add(check, "%s has %d commits, and should not have %s", what, len(rows), describe(extra))
	}
	if len(unknown) > 0 {
		v.add(check, "%s has %d rows that no client wrote", what, len(unknown))
	}
	return v
}

func describe(all []Commit) string {
	return fmt.Sprintf("%d, from %v to %v", len(all), all[0], all[len(all)-1])
}

func (c Commit) String() string {
	return fmt.Sprintf("commit %d (%.1f s, timeline %d, LSN %X)", c.ID, c.Began.Seconds(), c.After.Timeline,
		uint64(c.After.LSN))
}

func (r Record) judgeNodes() violations {
	v := r.compare(CheckRows, "the primary", r.Rows, func(c Commit) bool { return c.Acked && !r.Lost(c.After) },
		func(c Commit) bool { return !c.Acked || !r.Lost(c.Before) })
	for _, n := range r.Nodes {
		v = append(v, r.compare(CheckRows, "node "+n.ID.String(), n.Rows, r.kept, r.kept)...)
		if n.Amcheck != "" {
			v.add(CheckAmcheck, "node %d: %s", n.ID, n.Amcheck)
		}
	}
	return v
}

// soundBackups returns the backups that do not end in a stated loss.
func (r Record) soundBackups() []Backup {
	return slices.DeleteFunc(slices.Clone(r.Backups), func(b Backup) bool { return r.Lost(b.End) })
}

func (r Record) judgeBackups() (v violations) {
	var newest Backup
	for _, b := range r.soundBackups() {
		newest.Major = max(newest.Major, b.Major)
		for _, restore := range b.Restores {
			v = append(v, r.judgeRestore(b, restore)...)
		}
	}
	if i := slices.IndexFunc(r.Commits, func(c Commit) bool { return r.kept(c) && !r.reaches(newest, c) }); i >= 0 {
		v.add(CheckRestore, "no backup has the major version of %v", r.Commits[i])
	}
	return v
}

func (r Record) judgeRestore(b Backup, restore Restore) (v violations) {
	what := fmt.Sprintf("backup %s, restored to the end,", b.Name)
	must := func(c Commit) bool { return r.reaches(b, c) }
	may := must
	if target := restore.Target; target != ToEnd {
		what = fmt.Sprintf("backup %s, restored to %.3f s,", b.Name, target.Seconds())
		must = func(c Commit) bool { return r.reaches(b, c) && c.Acked && c.Ended < target }
		may = func(c Commit) bool { return r.reaches(b, c) && c.Began <= target }
	}
	if restore.Error != "" {
		v.add(CheckRestore, "%s fails: %s", what, restore.Error)
		return v
	}
	return r.compare(CheckRestore, what, restore.Rows, must, may)
}

// judgeConsumers lets an error excuse only the commits after the last that a consumer has. It has skipped earlier ones.
func (r Record) judgeConsumers() (v violations) {
	for i, consumer := range r.Consumers {
		var last time.Duration
		for _, c := range r.Commits {
			if consumer.Rows[c.ID] != 0 {
				last = max(last, c.Began)
			}
		}
		must := func(c Commit) bool {
			return r.kept(c) && c.Began > consumer.Began && (consumer.Error == "" || c.Acked && c.Ended < last)
		}
		may := func(Commit) bool { return true } // it may have read what was lost afterwards
		v = append(v, r.compare(CheckConsumer, fmt.Sprint("consumer ", i+1), consumer.Rows, must, may)...)
	}
	return v
}

// judgeEvidence keeps a run that has observed nothing from passing.
func (r Record) judgeEvidence() (v violations) {
	if len(r.Rows) == 0 || len(r.Nodes) == 0 || len(r.Consumers) == 0 || len(r.Segments) == 0 || len(r.Samples) == 0 {
		v.add(CheckEvidence, "want some of each: %d rows, %d nodes, %d consumers, %d archived files, %d statuses",
			len(r.Rows), len(r.Nodes), len(r.Consumers), len(r.Segments), len(r.Samples))
	}
	for _, b := range r.soundBackups() {
		toEnd := slices.ContainsFunc(b.Restores, func(x Restore) bool { return x.Target == ToEnd })
		toTime := slices.ContainsFunc(b.Restores, func(x Restore) bool { return x.Target != ToEnd })
		if from, to := r.Targets(b); !toEnd || from < to && !toTime {
			v.add(CheckEvidence, "backup %s was not restored both to the end and to a time", b.Name)
		}
	}
	return v
}
