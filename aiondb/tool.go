package aiondb

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/aiondb/internal/catalog"
	"github.com/aiondb/aiondb-ha/aiondb/internal/inventory"
	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
)

// noToolsName is a symbolic link in Config.Dir; see keepToolsOut.
const noToolsName = "not-for-aiondb-doctor--use-aiondb-ha-doctor"

// ErrCheckFailed is wrapped by the errors of a Tool whose server does not start from a database, or cannot use it.
var ErrCheckFailed = errors.New("a server cannot use the database")

// Tool works on the Config.Dir of a node from another process.
type Tool struct {
	// Bin is the server's program, which checks a database by a start on a copy. With "" there is no such check.
	Bin string
	// Environ is the environment of that server, in the form of os.Environ.
	Environ []string
	// Force accepts a node that may lack acknowledged writes.
	Force bool
	// Salvage makes a Backup of a mirror from which no server starts. It leaves out the rows that the server cannot
	// read, which it finds by many starts. It needs Bin.
	Salvage bool
	// Progress gets each step when it begins. For a step with a total, it also gets the bytes that are done.
	Progress func(step string, done, total int64)

	patience time.Duration // only tests set it
}

func (t Tool) tell(step string, done, total int64) {
	if t.Progress != nil {
		t.Progress(step, done, total)
	}
}

// writerFunc is a function as an io.Writer.
type writerFunc func([]byte) (int, error)

// Write implements io.Writer.
func (f writerFunc) Write(data []byte) (int, error) { return f(data) }

// watch begins a step, and returns a writer that counts its bytes. That fails when ctx has ended.
func (t Tool) watch(ctx context.Context, step string, total int64) io.Writer {
	var done int64
	t.tell(step, done, total)
	return writerFunc(func(data []byte) (int, error) {
		done += int64(len(data))
		t.tell(step, done, total)
		return len(data), context.Cause(ctx)
	})
}

// tryStart fails unless a server starts in a data directory and can use every table and index. It changes the files.
func (db *DB) tryStart(ctx context.Context, dataDir string) error {
	schema, err := mirror.ReadSchema(dataDir)
	if err != nil {
		return err
	}
	return db.withAside(ctx, dataDir, func(c *control) error {
		failing, err := c.useAll(ctx, schema)
		for _, table := range schema.Tables() {
			if cause, broken := failing[table.ID]; broken {
				err = errors.Join(err, fmt.Errorf("the table %s fails: %s", table.Name.Name, cause))
			}
		}
		return err
	})
}

// finishPlain completes a directory for a lone server, and reports whether a server has started from its files.
func (t Tool) finishPlain(ctx context.Context, plain string) (checked bool, err error) {
	if err := mirror.ShortenCatalog(ctx, plain); errors.Is(err, catalog.ErrUnknown) {
		t.tell("keeping dropped objects in the catalog log, because "+err.Error(), 0, 0)
	} else if err != nil {
		return false, err
	}
	err = inventory.Write(plain, t.watch(ctx, "listing the files", inventory.Bytes(plain)))
	if err != nil || t.Bin == "" {
		return false, err
	}
	start, err := t.starter(ctx)
	if err == nil {
		err = mirror.TryPlain(plain, start)
	}
	return err == nil, err
}

// starter returns a function that checks a data directory by a start of Bin.
func (t Tool) starter(ctx context.Context) (start func(dataDir string) error, err error) {
	db := &DB{env: parseEnvironment(t.Environ), logger: hclog.NewNullLogger()}
	db.env["AIONDB_ALLOW_UNENCRYPTED_STORAGE"] = "true" // the user has chosen the disk, and the copy is temporary
	db.cfg.Bin, err = FindBin(t.Bin)
	return func(dataDir string) error {
		t.tell("starting a server from the copy", 0, 0)
		if err := db.tryStart(ctx, dataDir); err != nil && ctx.Err() == nil {
			return fmt.Errorf("%w: %w", ErrCheckFailed, err)
		}
		return context.Cause(ctx)
	}, err
}

// Check verifies the database in dir, whose node may run, and reports whether a server has started from it. Without
// Bin it only reads. With Bin it needs space for a copy in dir, which it removes.
func (t Tool) Check(ctx context.Context, dir string) (started bool, err error) {
	dir = resolve(dir)
	still, err := mirror.Peek(dir)
	if err != nil {
		return false, err
	}
	defer still.Close()
	if err := still.Verify(t.watch(ctx, "comparing checksums", still.Bytes())); err != nil || t.Bin == "" {
		return false, err
	}
	var r Released
	t.Salvage = false // the result must be about the mirror
	if err = t.writeCopy(ctx, still, dir, &r, func(string) error { return nil }); errors.Is(err, mirror.ErrEmpty) {
		return false, nil
	}
	return r.Checked, err
}

// keepToolsOut makes an unmodified `aiondb doctor` or `aiondb upgrade` fail for a directory that contains dir: both
// refuse symbolic links. The first would call a mirror sound whose files only begin right.
func keepToolsOut(dir string) {
	_ = os.Symlink(filepath.Join("files", markerName), filepath.Join(dir, noToolsName)) // it exists, or cannot
}

// letToolsIn undoes keepToolsOut, also in the directories that the node has moved aside.
func letToolsIn(dir string) {
	siblings, _ := os.ReadDir(filepath.Dir(dir)) // a link that stays is named by the tools
	for _, e := range siblings {
		if !strings.HasPrefix(e.Name(), filepath.Base(dir)+".") && e.Name() != filepath.Base(dir) {
			continue
		}
		_ = os.Remove(filepath.Join(filepath.Dir(dir), e.Name(), noToolsName))
	}
}
