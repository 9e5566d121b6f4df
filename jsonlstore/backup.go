package jsonlstore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore/internal/config"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/logfile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/statefile"
	"github.com/aiondb/aiondb-ha/jsonlstore/internal/survey"
	"github.com/aiondb/aiondb-ha/logstore"
)

const (
	// partialSuffix ends the name of a copy until it is complete.
	partialSuffix = ".partial"
	// backupBatchBytes is how much of the source is stored in the copy at a time.
	backupBatchBytes = 1 << 20
)

// Backup copies the log and the stable values in dir to the new directory to, and returns the result of Verify for
// the copy. It takes no lock and changes nothing in dir, so a node may use it meanwhile. The copy has the log as it
// was at one moment, and the stable values of that moment or a later one. It gets its name when it is complete.
//
// Copy the node's snapshots afterwards, so that one of them reaches the first entry. The vote in the copy gets old:
// a node that is started on it in a running cluster can vote twice in one term.
func Backup(ctx context.Context, dir, to string, opts ...Option) (Report, error) {
	o, err := collect(opts)
	if err != nil {
		return Report{}, err
	}
	if dir == "" || to == "" {
		return Report{}, errors.New("copying the log: the name of a directory is empty")
	}
	b := &backup{o: o, dir: dir, to: filepath.Clean(to)}
	if err := b.run(ctx, opts); err != nil {
		return Report{}, fmt.Errorf("copying the log in %s to %s: %w", dir, to, err)
	}
	return Verify(b.to, opts...)
}

// backup is a Backup in progress.
type backup struct {
	o       config.Options
	dir, to string

	target     *Store
	batch      []*raft.Log // read, but not stored yet
	batchBytes int
}

func (b *backup) run(ctx context.Context, opts []Option) (err error) {
	partial := b.to + partialSuffix
	if err := b.checkPaths(partial); err != nil {
		return err
	}
	if b.target, err = Open(partial, opts...); err != nil {
		return err
	}
	if err = errors.Join(b.copySettled(ctx), b.target.Close()); err == nil {
		err = b.o.FS.Rename(partial, b.to)
	}
	if err == nil {
		return b.o.FS.SyncDir(filepath.Dir(b.to))
	}
	names, listErr := b.o.FS.ReadDir(partial)
	for _, name := range names {
		err = errors.Join(err, b.o.FS.Remove(filepath.Join(partial, name)))
	}
	return errors.Join(err, listErr, b.o.FS.Remove(partial))
}

// checkPaths returns an error unless the source is a state directory, and the names of the copy are free.
func (b *backup) checkPaths(partial string) error {
	if _, err := b.o.FS.Stat(filepath.Join(b.dir, StateFile)); err != nil {
		return fmt.Errorf("%w: give the directory that has %s and %s", err, LogFile, StateFile)
	}
	for _, path := range []string{b.to, partial} {
		if _, err := b.o.FS.Stat(path); err == nil {
			return fmt.Errorf("%s: %w: remove it, or give the copy another name", path, fs.ErrExist)
		}
	}
	return nil
}

// copySettled repeats the copy while the node changes what it reads. Damage counts if two attempts find the same.
func (b *backup) copySettled(ctx context.Context) (err error) {
	for range survey.Attempts {
		before := err
		err = b.copyOnce(ctx)
		newDamage := errors.Is(err, logstore.ErrCorrupt) && (before == nil || before.Error() != err.Error())
		if !errors.Is(err, survey.ErrMoved) && !newDamage {
			return err
		}
	}
	return fmt.Errorf("%w: try again when the node deletes entries less often", err)
}

func (b *backup) copyOnce(ctx context.Context) error {
	b.batch, b.batchBytes = nil, 0
	if err := b.target.DeleteRange(0, logstore.MaxIndex); err != nil {
		return err
	}
	read, err := survey.Read(b.o, b.dir, survey.Request{
		Depth: survey.Payloads,
		Visit: func(_ string, line logfile.Line, _ uint64, entry *raft.Log) error {
			b.batch, b.batchBytes = append(b.batch, entry), b.batchBytes+len(line.Text)
			if b.batchBytes < backupBatchBytes {
				return nil
			}
			return cmp.Or(ctx.Err(), b.flush())
		},
		Found: refuseLoss,
	})
	if err != nil {
		return err
	}
	for _, e := range read.Damage.List { // Found does not get that of the state file
		if err := refuseLoss(e); err != nil {
			return err
		}
	}
	if err := cmp.Or(ctx.Err(), b.flush(), b.checkTerms(read)); err != nil {
		return err
	}
	return b.copyState(newReport(read).Commit)
}

// refuseLoss returns damage as an error, unless it is in an index file: the copy gets its own.
func refuseLoss(e *logstore.CorruptionError) error {
	if filepath.Ext(e.File) == logfile.IndexSuffix {
		return nil
	}
	return e
}

func (b *backup) flush() error {
	err := b.target.StoreLogs(b.batch)
	b.batch, b.batchBytes = nil, 0
	if gap := new(logstore.ContiguityError); errors.As(err, &gap) {
		return fmt.Errorf("%w: %w", survey.ErrMoved, err)
	}
	return err
}

// checkTerms returns survey.ErrMoved if the node may have replaced entries between two reads. The copy would then
// mix old and new entries, which differ in their terms. So the last entry of each term must still be in the log.
func (b *backup) checkTerms(read *survey.Result) error {
	if len(read.Terms) < 2 {
		return nil
	}
	again, err := survey.Read(b.o, b.dir, survey.Request{Depth: survey.Payloads})
	if err != nil {
		return err
	}
	ends := make(map[uint64]uint64, len(again.Terms))
	for _, t := range again.Terms {
		ends[t.Term] = max(ends[t.Term], t.Last)
	}
	for _, t := range read.Terms {
		if ends[t.Term] < t.Last {
			return survey.ErrMoved
		}
	}
	return nil
}

// copyState copies the stable values. It runs last, so that no entry has a later term than the state.
func (b *backup) copyState(commit uint64) error {
	loaded, err := statefile.Load(b.o.FS, filepath.Join(b.dir, StateFile))
	if err != nil {
		return err
	}
	if loaded.St == nil {
		return survey.ErrMoved
	}
	s := b.target
	if err := s.beginWrite(); err != nil {
		return err
	}
	defer s.endWrite()
	state := *s.stable.Load()
	state.Values, state.Commit = loaded.St.Values, commit
	return s.replaceState(&state)
}
