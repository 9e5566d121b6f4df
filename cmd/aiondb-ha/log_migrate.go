package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/logstore"
	"github.com/aiondb/aiondb-ha/migrate"
	"github.com/aiondb/aiondb-ha/migrate/boltstore"
)

func logMigrateCommand() *cobra.Command {
	return &cobra.Command{
		Use: "migrate", Short: "copy a Raft log into another kind of store",
		Long: "KIND is jsonl, wal (a directory of hashicorp/raft-wal) or boltdb (a file of hashicorp/raft-boltdb,\n" +
			"version 1 or 2). The command copies every entry and every stable value, then reads and compares them.\n" +
			"The source is not changed, and must not be in use. The target must not exist. Until it is complete,\n" +
			"its name ends in " + migrate.PartialSuffix + "; the same command continues an interrupted migration.\n" +
			"\n" +
			"--from also accepts a data directory of Consul, Nomad, Vault or rqlite instead of KIND:PATH.\n" +
			"Snapshots are not part of the log and are not copied.",
		Example: "aiondb-ha log migrate --from boltdb:/var/lib/app/raft.db --to jsonl:/var/lib/app/raft\n" +
			"aiondb-ha log migrate --from jsonl:/var/lib/app/raft --to wal:/var/lib/app/wal\n" +
			"aiondb-ha log migrate --from /opt/consul --to jsonl:/tmp/consul-log",
	}
}

func setupLogMigrate(fs *pflag.FlagSet) runner {
	from := fs.String("from", "", "copy the log at `KIND:PATH`")
	to := fs.String("to", "", "create the log at `KIND:PATH`")
	index := fs.Uint64("from-index", 0, "skip the entries before `INDEX`, which a snapshot must cover")
	times := fs.String("bolt-times", "", "`FORMAT` of times in a boltdb target: old (go-msgpack v0.5), "+
		"new (v1.1.5, rqlite) or portable (default: detected)")
	return func(a *app, in *input) error {
		source, program, err := findSource(*from)
		if err != nil {
			return err
		}
		target, err := locate("--to", *to)
		if err != nil {
			return err
		}
		if target.Kind, err = a.targetKind(source, target, boltstore.TimeFormat(*times)); err != nil {
			return err
		}
		if program != nil {
			fmt.Fprintf(a.stderr, "%s is a data directory of %s. %s\n", term.Safe(*from), program.Name, program.Offline)
		}
		p := progress{out: a.stderr, shown: term.IsTerminal(a.stderr)}
		start := time.Now()
		var report logstore.CopyReport
		err = a.asOwnerOfCopy(source.Path, target.Path, func() (err error) {
			defer p.end()
			report, err = migrate.Run(a.ctx, source, target, migrate.Options{From: *index, Progress: p.tell})
			if errors.Is(err, logstore.ErrHole) {
				return adviseOnHole(err, source)
			}
			return err
		})
		if a.ctx.Err() != nil {
			return errors.New("interrupted: run the same command again to continue")
		}
		if err != nil {
			return err
		}
		return a.migrated(in, source, target, report, time.Since(start))
	}
}

// targetKind returns the kind of the target. For boltdb it writes times in a format that the program reads.
func (a *app) targetKind(from, to migrate.Location, times boltstore.TimeFormat) (migrate.Kind, error) {
	switch bolt := to.Kind.Name == migrate.BoltDB().Name; {
	case !bolt && times != "":
		return to.Kind, misused("--bolt-times needs a target of the kind boltdb")
	case !bolt:
		return to.Kind, nil
	case times == "":
		var why string
		if times, why = migrate.DetectBoltTimes(from.Path, to.Path); times == boltstore.PortableTimes {
			why += "; every program reads such entries, without their times"
		}
		fmt.Fprintf(a.stderr, "Using --bolt-times %s: %s.\n", times, term.Safe(why))
	}
	if err := times.Validate(); err != nil {
		return to.Kind, misused("--bolt-times: %v", err)
	}
	return migrate.BoltDBWith(times), nil
}

func locate(flagName, text string) (migrate.Location, error) {
	if text == "" {
		return migrate.Location{}, misused("%s is missing: want KIND:PATH, with KIND one of jsonl, wal, boltdb", flagName)
	}
	l, err := migrate.All(foreignCommands).Parse(text)
	if err != nil {
		return l, misused("%s %s", flagName, err)
	}
	if l.Kind.OpenSource == nil {
		return l, misused("%s: a store of the kind %s has no data on disk", flagName, l.Kind.Name)
	}
	return l, nil
}

// findSource parses --from: KIND:PATH, or a path whose kind can be detected.
func findSource(text string) (migrate.Location, *migrate.Program, error) {
	if info, err := os.Stat(text); text != "" && err == nil {
		if p, ok := migrate.DetectProgram(text); ok && info.IsDir() {
			return p.Log, &p, nil
		}
		if found := migrate.All(foreignCommands).Detect(text); len(found) == 1 {
			return migrate.Location{Kind: found[0], Path: text}, nil, nil
		}
		return migrate.Location{}, nil,
			misused("--from %s: unknown kind of log, or in use: add the kind, as in boltdb:%s",
				term.Safe(text), term.Safe(text))
	}
	l, err := locate("--from", text)
	return l, nil, err
}

// migratedBody is what log migrate prints with --json.
type migratedBody struct {
	From       string `json:"from"`
	To         string `json:"to"`
	First      uint64 `json:"first"`
	Last       uint64 `json:"last"`
	Entries    uint64 `json:"entries"`
	Resumed    uint64 `json:"resumed"` // number of these that an earlier attempt had copied
	Keys       int    `json:"keys"`
	DurationMS int64  `json:"duration_ms"`
	Verified   bool   `json:"verified"`
}

func (a *app) migrated(in *input, from, to migrate.Location, r logstore.CopyReport, took time.Duration) error {
	var n uint64
	if r.Last > 0 {
		n = r.Last - r.First + 1
	}
	if in.json {
		return a.object(migratedBody{from.String(), to.String(), r.First, r.Last, n, r.Resumed, r.Keys,
			took.Milliseconds(), true})
	}
	style := a.style()
	table := term.NewTable()
	row := func(name, format string, args ...any) { table.Row(style.Dim(name), fmt.Sprintf(format, args...)) }
	row("from", "%s", term.Safe(from.String()))
	row("to", "%s", term.Safe(to.String()))
	row("copied", "%s, %d stable values, in %s (%.0f entries a second)", entriesOf(int(n), r.First, r.Last), r.Keys,
		took.Round(time.Millisecond), float64(n)/took.Seconds())
	if r.Resumed > 0 {
		row("", "%d of them copied by an earlier attempt", r.Resumed)
	}
	row("verdict", "%s", style.Green("all entries and values are equal"))
	if err := table.Write(a.stdout, style); err != nil {
		return err
	}
	_, err := fmt.Fprintf(a.stdout, "\nTo open the target in a program:\n\n%s\n", indent(to.Kind.Program(to.Path)))
	return err
}

func indent(text string) string { return "    " + strings.ReplaceAll(text, "\n", "\n    ") }

// progress shows the progress of a migration on a terminal.
type progress struct {
	out   io.Writer
	shown bool
	last  time.Time
	used  bool
}

// progressEvery bounds how often the line is drawn.
const progressEvery = 100 * time.Millisecond

func (p *progress) tell(phase migrate.Phase, c logstore.CopyProgress) {
	if !p.shown || time.Since(p.last) < progressEvery {
		return
	}
	p.last, p.used = time.Now(), true
	fmt.Fprintf(p.out, "\r\x1b[K%s: %d of %d entries (%d %%)", phase, c.Done, c.Total, c.Done*100/max(c.Total, 1))
}

func (p *progress) end() {
	if p.used {
		fmt.Fprint(p.out, "\r\x1b[K")
	}
}
