package main

import (
	"bufio"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	raftcommand "github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/logstore"
)

func (a *app) logCommand() *cobra.Command {
	return a.group("log", "read, check, repair and convert the Raft log on disk",
		a.data(&cobra.Command{
			Use: "cat DIR", Short: "print the Raft log of a state directory",
			Long: "DIR is a data directory, or ha/node-N in it. The node may be running: nothing is locked or changed.\n" +
				"Damage is reported on standard error and skipped, and the exit status is 1. --json prints one\n" +
				"object per line.\n" +
				"\n" +
				decoderHelp,
			Example: "aiondb-ha log cat /var/lib/aiondb-ha/ha/node-1 --from 100\naiondb-ha log cat --json DIR | jq -c .command",
		}, inStateDir(setupLogCat)),
		a.data(&cobra.Command{
			Use: "verify DIR", Short: "check every byte of the Raft log and its state file",
			Long: "The command checks checksums, order and payloads, and compares the two files. The node may be\n" +
				"running. On damage, the exit status is 1, and file, line and offset are printed. An incomplete end\n" +
				"after a crash (a torn tail) is not damage: the node removes it when it starts. The command also\n" +
				"prints what the next start and a repair would do.",
			Example: "aiondb-ha log verify /var/lib/aiondb-ha/ha/node-1\naiondb-ha log verify --json DIR | jq .damage",
		}, inStateDir(simple(runLogVerify))),
		a.data(&cobra.Command{
			Use: "tail DIR", Short: "print the end of the Raft log, and follow it",
			Long: "The node may be running: nothing is locked or changed. With -f the command prints new entries until\n" +
				"Ctrl-C, and reports when the node truncates its log at either end. --json prints one object per line:\n" +
				"entries as in log cat, and such reports as {\"event\":…}.\n" +
				"\n" +
				decoderHelp,
			Example: "aiondb-ha log tail -f /var/lib/aiondb-ha/ha/node-1\naiondb-ha log tail -n 100 --json DIR | jq -c .command",
		}, inStateDir(setupLogTail)),
		a.data(&cobra.Command{
			Use: "stat DIR", Short: "print statistics of a state directory",
			Long: "The command counts entries by term, type and command, appends, preallocated space and the remains\n" +
				"of an interrupted write. It also prints the node's term, vote and commit index. The node may be\n" +
				"running: nothing is locked or changed. On damage, the exit status is 1.",
			Example: "aiondb-ha log stat /var/lib/aiondb-ha/ha/node-1\naiondb-ha log stat --json DIR | jq .commands",
		}, inStateDir(simple(runLogStat))),
		a.data(&cobra.Command{
			Use: "repair DIR", Short: "show how to repair a damaged log, and do it with --yes",
			Long: "The command truncates the log at the first damage. Without --yes it only shows what would be lost.\n" +
				"With --yes the node must be stopped. The command keeps a copy of every file that it changes.\n" +
				"\n" +
				"The node may have acknowledged the lost entries to other nodes: after a repair, the cluster can lose\n" +
				"what it has confirmed. While all other nodes run, it is safer to move the state directory away and\n" +
				"to start the node empty.\n" +
				"\n" +
				"A damaged raft_state.json is replaced only with --reset-state. The log shows a lower bound of the\n" +
				"node's term, but no votes. A node that forgets a vote can vote twice in one term, and then there can\n" +
				"be two leaders.",
			Example: "aiondb-ha log repair /var/lib/aiondb-ha/ha/node-1\n" +
				"aiondb-ha log repair /var/lib/aiondb-ha/ha/node-1 --yes",
		}, inStateDir(withDryRun(setupLogRepair))),
		a.data(logBackupCommand(), inStateDir(simple(runLogBackup))),
		a.data(logMigrateCommand(), setupLogMigrate),
	)
}

// foreignCommands makes the log commands read entries written by the AionDB crate.
var foreignCommands = jsonlstore.WithForeignCommands(raftcommand.Normalize)

func setupLogCat(fs *pflag.FlagSet) runner {
	from := fs.Uint64("from", 0, "begin at `INDEX`")
	to := fs.Uint64("to", 0, "end after `INDEX` (default: the end of the log)")
	decoder := decoderFlag(fs)
	return func(a *app, in *input) error {
		out := bufio.NewWriter(a.stdout)
		entries := newEntryWriter(a, in, out, *decoder)
		damaged := 0
		for entry, err := range jsonlstore.Cat(in.args[0], foreignCommands) {
			if a.ctx.Err() != nil {
				return errors.Join(errors.New("interrupted"), out.Flush())
			}
			if errors.Is(err, logstore.ErrCorrupt) {
				damaged++
				if flushErr := out.Flush(); flushErr != nil { // so that the error appears between the entries around the damage
					return flushErr
				}
				fmt.Fprintln(a.stderr, "aiondb-ha: "+term.Safe(err.Error()))
				continue
			}
			if err != nil {
				return errors.Join(err, out.Flush())
			}
			if entry.Index < *from || *to > 0 && entry.Index > *to {
				continue
			}
			if err := entries.write(entry); err != nil {
				return err
			}
		}
		if err := out.Flush(); err != nil {
			return err
		}
		if damaged > 0 {
			return fmt.Errorf("places of damage: %d", damaged)
		}
		return nil
	}
}

// verdict is the result of log verify, as JSON.
type verdict struct {
	OK          bool         `json:"ok"`
	File        string       `json:"file"`
	Sealed      int          `json:"sealed_parts,omitempty"`
	Bytes       int64        `json:"bytes"`
	Lines       int          `json:"lines"`
	Entries     int          `json:"entries"`
	First       uint64       `json:"first"`
	Last        uint64       `json:"last"`
	Commit      uint64       `json:"commit"`
	Terms       []termBody   `json:"terms"`
	Torn        *tornBody    `json:"torn"`
	DamageCount int          `json:"damage_count"`
	Damage      []damageBody `json:"damage"`
	State       stateBody    `json:"state"`
	Plan        planBody     `json:"plan"`
}

type termBody struct {
	Term  uint64 `json:"term"`
	First uint64 `json:"first"`
	Last  uint64 `json:"last"`
}

type tornBody struct {
	Line   int    `json:"line"`
	Offset int64  `json:"offset"`
	Bytes  int64  `json:"bytes"`
	Reason string `json:"reason"`
}

type damageBody struct {
	File   string `json:"file"`
	Line   int    `json:"line"`
	Offset int64  `json:"offset"`
	Index  uint64 `json:"index"`
	Reason string `json:"reason"`
}

type stateBody struct {
	File        string `json:"file"`
	Missing     bool   `json:"missing"`
	CurrentTerm uint64 `json:"current_term"`
	VotedTerm   uint64 `json:"voted_term"`
	VotedFor    string `json:"voted_for"`
	CommitIndex uint64 `json:"commit_index"`
}

func newVerdict(r jsonlstore.Report) verdict {
	v := verdict{
		OK: r.OK(), File: r.File, Sealed: r.Sealed, Bytes: r.Bytes, Lines: r.Lines, Entries: r.Entries, First: r.First,
		Last: r.Last, Commit: r.Commit,
		Plan:  newPlanBody(r.Plan),
		Terms: []termBody{}, DamageCount: r.DamageCount, Damage: []damageBody{},
		State: stateBody{r.State.File, r.State.Missing && stateDamage(r) == nil, r.State.CurrentTerm, r.State.VotedTerm,
			strings.ToValidUTF8(r.State.VotedFor, "\ufffd"), r.State.CommitIndex},
	}
	for _, t := range r.Terms {
		v.Terms = append(v.Terms, termBody(t))
	}
	if r.Torn != nil {
		torn := tornBody(*r.Torn)
		v.Torn = &torn
	}
	for _, d := range r.Damage {
		v.Damage = append(v.Damage, damageBody{d.File, d.Line, d.Offset, d.Index, d.Reason})
	}
	return v
}

// stateDamage returns the damage of the state file itself, nil if there is none.
func stateDamage(r jsonlstore.Report) *logstore.CorruptionError {
	for _, d := range r.Damage {
		if d.File == r.State.File {
			return d
		}
	}
	return nil
}

// runLogVerify prints the report; damage is the error.
func runLogVerify(a *app, in *input) error {
	r, err := jsonlstore.Verify(in.args[0], foreignCommands)
	if err != nil {
		return err
	}
	if in.json {
		err = a.object(newVerdict(r))
	} else {
		err = reportTable(r, a.style()).Write(a.stdout, a.style())
	}
	if err != nil || r.OK() {
		return err
	}
	err = r.Damage[0]
	if r.DamageCount > 1 {
		err = fmt.Errorf("%w (places of damage: %d, --json lists them)", err, r.DamageCount)
	}
	return err
}

func reportTable(r jsonlstore.Report, style term.Style) *term.Table {
	tab := newLogTable(style)
	tab.size(r.File, r.Sealed, r.Bytes, r.Lines)
	terms := ""
	if len(r.Terms) > 0 {
		terms = fmt.Sprintf(", term %d to %d", r.Terms[0].Term, r.Terms[len(r.Terms)-1].Term)
	}
	tab.entries(r.Entries, r.First, r.Last, terms, r.Commit)
	tab.row("state", "%s", stateText(r.State, stateDamage(r), r.Entries, ""))
	tab.torn(r.Torn)
	tab.plan(r)
	if r.OK() {
		tab.row("verdict", "%s", style.Green("no damage"))
	} else {
		tab.row("verdict", "%s", style.Red(fmt.Sprintf("damaged, places: %d", r.DamageCount)))
	}
	return tab.Table
}
