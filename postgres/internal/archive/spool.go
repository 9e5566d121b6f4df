package archive

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
)

// spoolDir has the files that the archive may lack, and that cannot wait in pg_wal or in the server's queue.
const spoolDir = "unarchived"

// spool moves files from the server to the spoolDir. It is safe for concurrent use.
type spool struct {
	home    *process.Home
	copying sync.Mutex
}

func (s *spool) path(name string) string { return filepath.Join(s.home.Path(spoolDir), name) }

func (s *spool) inWAL(name string) string { return filepath.Join(s.home.WAL().Path, name) }

func (s *spool) status(entry string) string { return filepath.Join(s.inWAL("archive_status"), entry) }

// names returns the spooled files, sorted.
func (s *spool) names() ([]string, error) {
	names, err := files.Names(s.path(""), archivable.MatchString)
	return names, unlessMissing(err)
}

// queue returns the files that wait for the server's archiver, sorted.
func (s *spool) queue() ([]string, error) {
	entries, err := files.Names(s.status(""), func(entry string) bool { return strings.HasSuffix(entry, ready) })
	return marked(entries, ready), unlessMissing(err)
}

// take copies files to the spool, and then removes them from the server's queue. It skips those that are gone.
func (s *spool) take(ctx context.Context, names ...string) error {
	for _, name := range names {
		err := s.add(name)
		if err == nil {
			err = os.Rename(s.status(name+ready), s.status(name+done))
		}
		if err = errors.Join(unlessMissing(err), ctx.Err()); err != nil {
			return err
		}
	}
	return nil
}

func (s *spool) add(name string) error {
	s.copying.Lock()
	defer s.copying.Unlock()
	owner := s.home.Account()
	if err := owner.MakeDir(s.path("")); err != nil {
		return err
	}
	if isPlaceholder(s.inWAL(name)) { // only its name matters, and there may be a thousand
		if files.Exists(s.path(name)) {
			return nil
		}
		return owner.WriteUnsynced(s.path(name), []byte(wal.UnusedEpoch))
	}
	return copyWhole(owner, s.inWAL(name), s.path(name))
}

// markDone tells the server that the archive has a file.
func (s *spool) markDone(name string) error {
	err := os.Rename(s.status(name+ready), s.status(name+done))
	if errors.Is(err, os.ErrNotExist) && files.Exists(s.inWAL(name)) && !files.Exists(s.status(name+done)) {
		err = s.home.Account().WriteUnsynced(s.status(name+done), nil) // or a checkpoint would queue it
	}
	return unlessMissing(err)
}

// copyWhole copies a file that the server may recycle meanwhile. The server renames a file before it overwrites it, so
// the copy is good if the name is still there afterwards.
func copyWhole(owner files.Account, from, to string) error {
	unchecked := filepath.Join(filepath.Dir(to), "copy.tmp")
	if err := owner.CopyFile(from, unchecked); err != nil {
		return err
	}
	if _, err := os.Lstat(from); err != nil {
		return errors.Join(err, os.Remove(unchecked))
	}
	return files.Rename(unchecked, to)
}

// isPlaceholder reports whether a file stands for an unused epoch. It is no valid history, so no archive may get it.
func isPlaceholder(path string) bool {
	return strings.HasSuffix(path, historySuffix) && wal.IsUnused(path)
}

func unlessMissing(err error) error {
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	return err
}
