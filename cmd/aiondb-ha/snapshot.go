package main

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/internal/textinput"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/protocol"
)

func (a *app) snapshotCommand() *cobra.Command {
	return a.group("snapshot", "back up the cluster metadata: save, inspect, restore",
		a.remote(&cobra.Command{
			Use: "save FILE|-", Short: "save the cluster metadata in a file",
			Long: "Any node can be used while the cluster runs. FILE is a text file that ends with a checksum, and is\n" +
				"replaced only by a complete one. It has the keys, the settings and the shards, not the data of the\n" +
				"database. With --stale the node saves what it has, which needs no quorum.",
			Example: "aiondb-ha snapshot save backup.txt\naiondb-ha snapshot save - | gzip > backup.txt.gz",
		}, withStale(runSnapshotSave)),
		a.data(&cobra.Command{
			Use: "inspect FILE|-", Short: "check a snapshot and show what it has",
			Long:    "This needs no node. The exit status is 1 if the file is incomplete or damaged.",
			Example: "aiondb-ha snapshot inspect backup.txt",
		}, simple(runSnapshotInspect)),
		a.remote(&cobra.Command{
			Use: "restore FILE|-", Short: "give a running cluster the contents of a snapshot",
			Long: "The cluster may be new or another one: its nodes and its rules for failover stay as they are. Keys that\n" +
				"the file does not have are deleted. Clients can read and write meanwhile, so stop those that write. If\n" +
				"the command fails, repeat it. A restore that cannot be complete changes nothing, and says why.\n" +
				"--timeout limits the time without progress.",
			Example: "aiondb-ha snapshot restore backup.txt",
		}, withDryRun(setupSnapshotRestore)),
	)
}

// contents describes a snapshot.
type contents struct {
	Index    uint64         `json:"index"` // of the last command
	Term     uint64         `json:"term"`
	Epoch    protocol.Epoch `json:"epoch"` // of the last primary
	Nodes    int            `json:"nodes"`
	Shards   int            `json:"shards"`
	Settings int            `json:"settings"`
	Keys     int            `json:"keys"` // without those of the cluster itself
	Bytes    int64          `json:"bytes"`
}

// openInput opens a file, or standard input for "-".
func (a *app) openInput(path string) (io.ReadCloser, error) {
	if path == "-" {
		return io.NopCloser(a.stdin), nil
	}
	return os.Open(a.path(path))
}

// readSnapshot checks a snapshot, however an editor has saved it.
func (a *app) readSnapshot(path string) (contents, error) {
	file, err := a.openInput(path)
	if err != nil {
		return contents{}, err
	}
	defer func() { _ = file.Close() }()
	counted := &io.LimitedReader{R: textinput.NewReader(file), N: math.MaxInt64}
	state, err := fsm.ReadSnapshot(counted)
	if err != nil {
		return contents{}, fmt.Errorf("%s: %w", path, err)
	}
	c := contents{Nodes: len(state.Members()), Shards: len(state.Shards()), Settings: len(state.Settings())}
	c.Index, c.Term = state.Applied()
	if h := state.History(); len(h) > 0 {
		c.Epoch = h[len(h)-1].Epoch
	}
	for range fsm.NewState().Difference(state) {
		c.Keys++
	}
	c.Keys -= c.Settings // without nodes, there are no commands for shards
	c.Bytes = math.MaxInt64 - counted.N
	return c, nil
}

func (a *app) showContents(in *input, c contents) error {
	return a.result(in, c, "index %s, term %d, epoch %d: %s keys, %s settings, %s shards, %s nodes, %s bytes",
		count(c.Index), c.Term, c.Epoch, count(c.Keys), count(c.Settings), count(c.Shards),
		count(c.Nodes), count(c.Bytes))
}

func runSnapshotSave(a *app, in *input, client *api.Client, options ...api.ReadOption) error {
	path := a.path(in.args[0])
	if info, err := os.Stat(path); path == "-" || path == "/dev/stdout" {
		return a.saveSnapshot(in, client, os.TempDir(), "", options) // a pipe gets nothing before all is checked
	} else if err == nil && !info.Mode().IsRegular() {
		return misused("%s is not a regular file: name one, or - for standard output", term.Safe(path))
	} else if _, err := os.Readlink(path); err == nil { // the rename would replace the link, and leave the old backup
		if err := checkLinks(path); err != nil {
			return err
		}
		if path, err = filepath.EvalSymlinks(path); err != nil {
			return fmt.Errorf("%s is a broken link (%w): name the file itself", term.Safe(in.args[0]), err)
		}
	}
	return a.asOwnerOfFile(path, func() error { return a.saveSnapshot(in, client, filepath.Dir(path), path, options) })
}

// saveSnapshot writes and checks a snapshot in dir. Then it renames the file to path, or prints it if path is "".
func (a *app) saveSnapshot(in *input, client *api.Client, dir, path string, options []api.ReadOption) error {
	file, err := os.CreateTemp(dir, filepath.Base(cmp.Or(path, "snapshot"))+".part-*") // mode 0600
	if err != nil {
		return err
	}
	defer os.Remove(file.Name()) //nolint:errcheck // it fails after the rename
	out := bufio.NewWriter(&vfs.SyncedWriter{To: file, Sync: file.Sync})
	err = client.SaveSnapshot(a.ctx, out, options...)
	if err = cmp.Or(err, out.Flush(), file.Sync()); err != nil {
		return errors.Join(err, file.Close())
	}
	if err := file.Close(); err != nil {
		return err
	}
	c, err := a.readSnapshot(file.Name())
	if err != nil {
		return err
	}
	if path == "" {
		return a.printSnapshot(in, file.Name(), c)
	}
	if err := durable.Rename(file.Name(), path); err != nil {
		return err
	}
	return a.showContents(in, c)
}

// printSnapshot copies a snapshot to standard output, and describes it on standard error.
func (a *app) printSnapshot(in *input, path string, c contents) error {
	file, err := os.Open(path)
	if err != nil {
		return err
	}
	defer file.Close()
	_ = os.Remove(path) // now, because a closed pipe ends the process
	if _, err := io.Copy(a.stdout, file); err != nil {
		return err
	}
	aside := *a
	aside.stdout = a.stderr
	return aside.showContents(in, c)
}

func runSnapshotInspect(a *app, in *input) error {
	c, err := a.readSnapshot(in.args[0])
	if err != nil {
		return err
	}
	return a.showContents(in, c)
}

func setupSnapshotRestore(fs *pflag.FlagSet) runner {
	var o api.RestoreOptions
	fs.BoolVar(&o.Partial, "yes", false, "accept a restore that cannot be complete")
	var moves []string
	fs.Func("move-shards", "give the shards of a node to another: `OLD=NEW`, such as 4=1,5=2", func(text string) error {
		moves = append(moves, text)
		return nil
	})
	return func(a *app, in *input) (err error) {
		if len(moves) > 0 {
			if o.MoveShards, err = api.ParseShardMoves(strings.Join(moves, ",")); err != nil {
				return misused("--move-shards %v", err)
			}
		}
		return runSnapshotRestore(a, in, o)
	}
}

// checkBeginning rejects a file that is no snapshot, before any of it is sent.
func checkBeginning(file *bufio.Reader) error {
	const want = "aiondb-ha state "
	begin, err := file.Peek(len(want))
	if err == nil && bytes.Equal(begin, []byte(want)) || err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	if bytes.HasPrefix(begin, []byte("\x1f\x8b")) {
		return errors.New("it is compressed: run `gunzip -c FILE | aiondb-ha snapshot restore -`")
	}
	return fmt.Errorf("not a snapshot: it begins with %q: name a file from `aiondb-ha snapshot save`", begin)
}

func runSnapshotRestore(a *app, in *input, o api.RestoreOptions) error {
	file, err := a.openInput(in.args[0])
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	snapshot := bufio.NewReader(textinput.NewReader(file))
	if err := checkBeginning(snapshot); err != nil {
		return fmt.Errorf("%s: %w", term.Safe(in.args[0]), err)
	}
	client, err := a.client(in)
	if err != nil {
		return err
	}
	shown := 0
	o.Progress = func(p api.RestoreProgress) {
		for ; shown < len(p.Notes); shown++ {
			fmt.Fprintln(a.stderr, term.Safe(p.Notes[shown]))
		}
	}
	restored, err := client.RestoreFrom(a.ctx, snapshot, o)
	if err != nil {
		return err
	}
	if a.dryRun() {
		return a.would(in, "restore %s with %s changes", term.Safe(in.args[0]), count(restored.Changed))
	}
	return a.result(in, restored, "restored %s with %s changes", term.Safe(in.args[0]), count(restored.Changed))
}
