package backrest

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/plan/archiving"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// fullEvery is the age at which a full backup is followed by the next: on the seventh night.
	fullEvery = 156 * time.Hour
	// missedAfter is the age of the last backup at which the nightly one has failed, or has found no primary.
	missedAfter = 26 * time.Hour
	// settingsNote is the annotation of a backup with Primary.Settings.
	settingsNote = "aiondb-ha-settings"
	// locked is the exit status of pgBackRest while another backup runs.
	locked = 50
)

// Primary describes the server that a backup is taken of.
type Primary struct {
	Dir      string // as in Server
	Version  string // the major one
	Epoch    protocol.Epoch
	Settings string // a digest of the cluster's settings in its files
	// NeedsBackup is that of protocol.ArchiveState.
	NeedsBackup bool
	// KnowsNoBackup means that the LastBackup of protocol.ArchiveState is zero.
	KnowsNoBackup bool
	// History is the text of the history file of the timeline Epoch, or "" if there is none.
	History string
}

// usable returns the backups since the last major upgrade and recovery, without those that a failover has abandoned.
func (s Stanza) usable(p Primary) []Backup {
	db, lineage := s.current(), append(ancestors(p.History), protocol.Segment{Epoch: p.Epoch, End: protocol.MaxLSN})
	return slices.DeleteFunc(slices.Clone(s.Backup), func(b Backup) bool {
		return db.Version != p.Version || b.Database.ID != db.ID || b.timeline()+archiving.MaxFilled < p.Epoch ||
			p.History != "" && !b.liesOn(lineage)
	})
}

// due returns why a backup should not wait for the night, or "".
func (s Stanza) due(p Primary, now time.Time) string {
	switch all := s.usable(p); {
	case len(all) == 0:
		return "the repository has no backup since the set-up, the last recovery or the last major upgrade, or only " +
			"ones on WAL that a failover has abandoned"
	case p.NeedsBackup:
		return "the archive does not lead from the last backup to the present"
	case p.KnowsNoBackup && all[len(all)-1].timeline() < p.Epoch: // a primary soon notices a backup of its own
		return "the nodes know of no backup, so they cannot tell whether the archive leads from one to the present"
	case now.Sub(all[len(all)-1].ended()) > missedAfter:
		return "the last backup is more than a day old"
	case all[len(all)-1].Annotation[settingsNote] != p.Settings: // the WAL does not have them
		return "the cluster's settings have changed since the last backup"
	}
	return ""
}

// nextType returns the type of the next backup.
func (s Stanza) nextType(p Primary, now time.Time) string {
	fresh := func(b Backup) bool { return b.Type == "full" && now.Sub(b.ended()) < fullEvery }
	if slices.ContainsFunc(s.usable(p), fresh) {
		return "diff"
	}
	return "full"
}

// Due returns why a backup should not wait for the night, or "".
func (t Tool) Due(ctx context.Context, p Primary) (string, error) {
	s, err := t.stanza(ctx)
	return s.due(p, time.Now()), err
}

// Create creates the stanza, from the files of a primary or a replica. The tool needs a Config.
func (t Tool) Create(ctx context.Context) error {
	_, err := t.run(ctx, "stanza-create", "--stanza="+t.Stanza, "--no-online")
	return err
}

// Take takes a backup after any that runs, and lets old ones expire. The tool needs a Config.
func (t Tool) Take(ctx context.Context, p Primary) (Backup, error) {
	for told := false; ; told = true {
		b, err := t.take(ctx, p)
		if exit, is := errors.AsType[*exec.ExitError](err); !is || exit.ExitCode() != locked {
			return b, err
		} else if !told {
			t.Say("Waiting for another backup: %v", err)
		}
		select {
		case <-time.After(progressEvery):
		case <-ctx.Done():
			return b, err
		}
	}
}

func (t Tool) take(ctx context.Context, p Primary) (Backup, error) {
	s, err := t.stanza(ctx)
	if err == nil && s.current().Version != p.Version {
		_, err = t.run(ctx, "stanza-upgrade", "--stanza="+t.Stanza)
	}
	if err == nil && len(s.Backup) == 0 {
		err = t.mark(ctx, p, "mkdir", "-p", archiving.FirstUnfinished)
	} else if err == nil {
		err = t.mark(ctx, p, "mkdir", "-p", archiving.Unfinished)
	}
	if err == nil {
		err = t.copy(ctx, "backup", "--type="+s.nextType(p, time.Now()), "--annotation="+settingsNote+"="+p.Settings)
	}
	if err == nil {
		err = t.mark(ctx, p, "rm", "-rf", archiving.Unfinished)
	}
	if err == nil {
		s, err = t.stanza(ctx)
	}
	if err != nil {
		return Backup{}, err
	} else if len(s.Backup) == 0 {
		return Backup{}, errors.New("the backup has ended, but the repository does not list it")
	}
	return s.Backup[len(s.Backup)-1], nil
}

// mark creates or removes archiving.Unfinished. A program does that, because root must follow no link of the user.
func (t Tool) mark(ctx context.Context, p Primary, program, flags, name string) error {
	out, err := t.command(ctx, program, flags, filepath.Join(p.Dir, name)).CombinedOutput()
	if err != nil {
		return fmt.Errorf("tell the node about the backup: %w: %s", err, out)
	}
	return nil
}
