package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

// maxShown limits how much of a value a list shows, in bytes.
const maxShown = 60

func (a *app) stateCommands() []*cobra.Command {
	listKeys := func(use string) *cobra.Command {
		return a.remote(&cobra.Command{
			Use: use, Short: "list keys and values",
			Long: "Keys under " + fsm.ReservedPrefix +
				" belong to the cluster itself. They are shown with --all, or if PREFIX\n" +
				"begins with " + fsm.ReservedPrefix + ".",
			Example: "aiondb-ha kv list app/ --limit 20",
		}, setupKVList)
	}
	listSettings := func(use string) *cobra.Command {
		return a.remote(&cobra.Command{Use: use, Short: "list the replicated settings"}, withStale(runConfigList))
	}
	return []*cobra.Command{
		a.groupLike("kv", "read and write keys: get, put, del, list, watch", listKeys,
			a.remote(&cobra.Command{
				Use: "get KEY", Short: "print the value of a key",
				Long: "A pipe gets the value byte for byte, a terminal with escapes. --json adds key, revision and\n" +
					"freshness. Reads need a quorum, except with --stale. If the key does not exist, the exit status is 1.",
				Example: "aiondb-ha kv get greeting\naiondb-ha kv get greeting --stale --json",
			}, withStale(runKVGet)),
			a.remote(&cobra.Command{
				Use: "put KEY VALUE|-", Aliases: []string{"set"}, Short: "set a key",
				Long: fmt.Sprintf("With - the value is read from standard input, at most %d bytes. Keys under %s belong to the\n",
					api.MaxValueLen, fsm.ReservedPrefix) +
					"cluster itself. With --if-revision, a key that has another revision is not changed, and the exit\n" +
					"status is 1. Revisions are shown by kv list and by kv get --json.",
				Example: "aiondb-ha kv put greeting hello\naiondb-ha kv put photo - < photo.jpg\n" +
					"aiondb-ha kv put lock me --if-revision 0",
			}, withDryRun(withRevision(runKVPut))),
			a.remote(&cobra.Command{
				Use: "del KEY", Aliases: []string{"delete", "rm"}, Short: "delete a key",
				Long:    "With --if-revision, a key that has another revision is not deleted, and the exit status is 1.",
				Example: "aiondb-ha kv del greeting\naiondb-ha kv del lock --if-revision 42",
			}, withDryRun(withRevision(runKVDel))),
			listKeys("list [PREFIX]"),
			a.remote(&cobra.Command{
				Use: "watch [PREFIX]", Short: "print changes of keys as they happen",
				Long: "Each change is printed once and in order, until Ctrl-C. If a node fails, the command continues on\n" +
					"another one that --api names. --from repeats the changes from a revision on; nodes keep them for a\n" +
					"limited time. To list keys and then watch them without a gap, use the \"index\" of kv list --json, plus 1.",
				Example: "aiondb-ha kv watch app/\naiondb-ha kv watch app/ --from 42 --json",
			}, setupKVWatch),
		),
		a.groupLike("config", "read and write replicated settings: get, set, del, list", listSettings,
			a.remote(&cobra.Command{Use: "get NAME", Short: "print a replicated setting"}, withStale(runConfigGet)),
			a.remote(&cobra.Command{
				Use: "set NAME VALUE", Short: "change a replicated setting",
				Example: "aiondb-ha config set maintenance_window sunday",
			}, withDryRun(simple(runConfigSet))),
			a.remote(&cobra.Command{Use: "del NAME", Aliases: []string{"delete", "rm", "unset"},
				Short: "delete a replicated setting"}, withDryRun(simple(runConfigDel))),
			listSettings("list [PREFIX]"),
		),
		a.remote(&cobra.Command{Use: "shards", Short: "list the shards and the nodes that hold them"},
			withStale(runShards)),
		a.group("shard", "assign and move shards",
			a.remote(&cobra.Command{
				Use: "assign TABLE SHARD NODE", Short: "assign a shard of a table to a node",
				Example: "aiondb-ha shard assign 7 0 2",
			}, withDryRun(simple(runShardAssign))),
			a.remote(&cobra.Command{
				Use: "transfer TABLE SHARD FROM TO", Short: "move a shard from one node to another",
				Example: "aiondb-ha shard transfer 7 0 2 3",
			}, withDryRun(simple(runShardTransfer))),
		),
		a.snapshotCommand(),
	}
}

// reader reads replicated state.
type reader func(a *app, in *input, c *api.Client, options ...api.ReadOption) error

// withStale adds the flag --stale.
func withStale(read reader) setup {
	return func(fs *pflag.FlagSet) runner {
		options := staleFlag(fs)
		return func(a *app, in *input) error {
			c, err := a.client(in)
			if err != nil {
				return err
			}
			return read(a, in, c, options()...)
		}
	}
}

func staleFlag(fs *pflag.FlagSet) func() []api.ReadOption {
	stale := fs.Bool("stale", false, "accept old data, which needs no quorum; its age is shown")
	return func() []api.ReadOption {
		if *stale {
			return []api.ReadOption{api.Stale()}
		}
		return nil
	}
}

func runKVGet(a *app, in *input, c *api.Client, options ...api.ReadOption) error {
	answer, err := c.Get(a.ctx, in.args[0], options...)
	if err != nil {
		return err
	}
	if in.json {
		return a.object(answer)
	}
	a.noteStale(answer.Freshness)
	if _, err := io.WriteString(a.stdout, a.shown(string(answer.Value))); err != nil {
		return err
	}
	if term.IsTerminal(a.stdout) {
		fmt.Fprintln(a.stdout) // so that the prompt begins on a new line
	}
	return nil
}

// keyWriter writes a key.
type keyWriter func(a *app, in *input, options ...api.WriteOption) error

// withRevision adds the flag --if-revision.
func withRevision(write keyWriter) setup {
	return func(fs *pflag.FlagSet) runner {
		var options []api.WriteOption
		fs.Func("if-revision", "only if the key has revision `N`, or does not exist and N is 0", func(text string) error {
			revision, err := strconv.ParseUint(text, 10, 64)
			if err != nil {
				return errors.New("want a revision as shown by kv list")
			}
			options = []api.WriteOption{api.IfRevision(revision)}
			return nil
		})
		return func(a *app, in *input) error { return write(a, in, options...) }
	}
}

func runKVPut(a *app, in *input, options ...api.WriteOption) error {
	value := []byte(in.args[1])
	if in.args[1] == "-" {
		var err error
		if value, err = io.ReadAll(io.LimitReader(a.stdin, api.MaxValueLen+1)); err != nil {
			return fmt.Errorf("reading standard input: %w", err)
		}
	}
	if len(value) > api.MaxValueLen {
		return fmt.Errorf("the value is too large: at most %d bytes", api.MaxValueLen)
	}
	return a.write(in, "set "+term.Safe(in.args[0]), term.Safe(in.args[0])+" is set",
		func(c *api.Client) (api.Result, error) { return c.Put(a.ctx, in.args[0], value, options...) })
}

func runKVDel(a *app, in *input, options ...api.WriteOption) error {
	return a.write(in, "delete "+term.Safe(in.args[0]), term.Safe(in.args[0])+" is deleted",
		func(c *api.Client) (api.Result, error) { return c.Delete(a.ctx, in.args[0], options...) })
}

func setupKVList(fs *pflag.FlagSet) runner {
	options := staleFlag(fs)
	limit := fs.Int("limit", api.DefaultListLimit, "at most `N` entries")
	after := fs.String("after", "", "continue a list behind `KEY`")
	all := fs.Bool("all", false, "include the cluster's own keys, those under "+fsm.ReservedPrefix)
	return func(a *app, in *input) error {
		if *limit < 1 {
			return misused("--limit %d: want 1 or more", *limit)
		}
		options := options()
		if *after != "" {
			options = append(options, api.AfterKey(*after))
		}
		if *all {
			options = append(options, api.Reserved())
		}
		c, err := a.client(in)
		if err != nil {
			return err
		}
		return runKVList(a, in, c, in.optional(), *limit, options...)
	}
}

func runKVList(a *app, in *input, c *api.Client, prefix string, limit int, options ...api.ReadOption) error {
	list, err := c.ListAll(a.ctx, prefix, limit, options...)
	if err != nil {
		return err
	}
	if in.json {
		return a.object(list)
	}
	a.noteStale(list.Freshness)
	tab := term.NewTable("KEY", "REVISION", "VALUE").Right(1)
	for _, e := range list.Entries {
		tab.Row(term.Safe(string(e.Key)), count(e.Revision), shorten(e.Value))
	}
	if err := tab.Write(a.stdout, a.style()); err != nil {
		return err
	}
	if list.More {
		fmt.Fprintln(a.stderr, "there are more: give a higher --limit, or continue with --after KEY")
	}
	return nil
}

func setupKVWatch(fs *pflag.FlagSet) runner {
	from := fs.Uint64("from", 0, "begin with the changes of `REVISION` (default: with those to come)")
	kind := fs.String("kind", api.KindKey, "what has changed, by `KIND`: key, setting, shard, node or all")
	all := fs.Bool("all", false, "include the keys of the cluster itself")
	return func(a *app, in *input) error {
		var options []api.ReadOption
		switch *kind {
		case api.KindKey, api.KindSetting, api.KindShard, api.KindNode:
			options = append(options, api.OfKind(*kind))
		case "all":
			options = append(options, api.OfKind(""))
		default:
			return misused("--kind %q: want key, setting, shard, node or all", *kind)
		}
		c, err := a.client(in)
		if err != nil {
			return err
		}
		if fs.Changed("from") {
			options = append(options, api.From(*from))
		}
		if *all {
			options = append(options, api.Reserved())
		}
		return receive(a, c.Watch(a.ctx, in.optional(), options...), func(u api.Update) error { return a.update(in, u) })
	}
}

// update prints a change of the replicated state.
func (a *app) update(in *input, u api.Update) error {
	if in.json {
		enc := json.NewEncoder(a.stdout)
		enc.SetEscapeHTML(false)
		return enc.Encode(u)
	}
	style := a.style()
	name, value := term.Safe(string(u.Key)), "= "+shorten(u.Value)
	if u.Kind != api.KindKey {
		name = u.Kind + " " + name
	}
	if u.Deleted {
		value = style.Red("deleted")
	}
	_, err := fmt.Fprintln(a.stdout, style.Dim(count(u.Revision)), name, value)
	return err
}

func runConfigGet(a *app, in *input, c *api.Client, options ...api.ReadOption) error {
	answer, err := c.Setting(a.ctx, in.args[0], options...)
	if err != nil {
		return err
	}
	if in.json {
		return a.object(answer)
	}
	a.noteStale(answer.Freshness)
	_, err = fmt.Fprintln(a.stdout, a.shown(answer.Value))
	return err
}

func runConfigSet(a *app, in *input) error {
	err := a.write(in, "set "+term.Safe(in.args[0]), term.Safe(in.args[0])+" is set",
		func(c *api.Client) (api.Result, error) { return c.SetSetting(a.ctx, in.args[0], in.args[1]) })
	if err == nil {
		a.noteUnseen(in, in.args[0], "set "+in.args[0]+"=VALUE")
	}
	return err
}

func runConfigDel(a *app, in *input) error {
	err := a.write(in, "delete "+term.Safe(in.args[0]), term.Safe(in.args[0])+" is deleted",
		func(c *api.Client) (api.Result, error) { return c.DeleteSetting(a.ctx, in.args[0]) })
	if err == nil {
		a.noteUnseen(in, in.args[0], "unset "+in.args[0])
	}
	return err
}

func runConfigList(a *app, in *input, c *api.Client, options ...api.ReadOption) error {
	list, err := c.AllSettings(a.ctx, in.optional(), options...)
	if err != nil {
		return err
	}
	if in.json {
		return a.object(list)
	}
	a.noteStale(list.Freshness)
	tab := term.NewTable("NAME", "VALUE")
	for _, s := range list.Settings {
		tab.Row(term.Safe(s.Key), term.Safe(s.Value))
	}
	return tab.Write(a.stdout, a.style())
}

func runShards(a *app, in *input, c *api.Client, options ...api.ReadOption) error {
	list, err := c.Shards(a.ctx, options...)
	if err != nil {
		return err
	}
	if in.json {
		return a.object(list)
	}
	a.noteStale(list.Freshness)
	tab := term.NewTable("TABLE", "SHARD", "NODE").Right(0, 1, 2)
	for _, s := range list.Shards {
		tab.Row(count(s.TableID), count(s.ShardID), s.NodeID.String())
	}
	return tab.Write(a.stdout, a.style())
}

// shardArgs parses TABLE, SHARD and the node IDs after them.
func shardArgs(args []string) (table uint64, shard uint32, nodes []protocol.NodeID, err error) {
	if table, err = strconv.ParseUint(args[0], 10, 64); err != nil {
		return 0, 0, nil, misused("table %q: want a number", args[0])
	}
	n, err := strconv.ParseUint(args[1], 10, 32)
	if err != nil {
		return 0, 0, nil, misused("shard %q: want a number below 2^32", args[1])
	}
	for _, text := range args[2:] {
		id, err := protocol.ParseNodeID(text)
		if err != nil {
			return 0, 0, nil, misused("%v", err)
		}
		nodes = append(nodes, id)
	}
	return table, uint32(n), nodes, nil
}

func runShardAssign(a *app, in *input) error {
	table, shard, nodes, err := shardArgs(in.args)
	if err != nil {
		return err
	}
	return a.write(in, fmt.Sprintf("assign shard %d of table %d to node %s", shard, table, nodes[0]),
		fmt.Sprintf("shard %d of table %d is on node %s", shard, table, nodes[0]),
		func(c *api.Client) (api.Result, error) { return c.AssignShard(a.ctx, table, shard, nodes[0]) })
}

func runShardTransfer(a *app, in *input) error {
	table, shard, nodes, err := shardArgs(in.args)
	if err != nil {
		return err
	}
	return a.write(
		in,
		fmt.Sprintf("move shard %d of table %d to node %s", shard, table, nodes[1]),
		fmt.Sprintf("shard %d of table %d moved from node %s to node %s", shard, table, nodes[0], nodes[1]),
		func(c *api.Client) (api.Result, error) {
			return c.TransferShard(a.ctx, table, shard, nodes[0], nodes[1])
		},
	)
}

// write changes replicated state and prints the result.
func (a *app) write(in *input, would, sentence string, call func(*api.Client) (api.Result, error)) error {
	return change(a, in, call, func(result api.Result) string {
		if !result.Changed {
			return would + " (no change)"
		}
		return would
	}, func(result api.Result) string {
		note := "index " + count(result.Index)
		if !result.Changed {
			note += ", no change"
		}
		if n := len(result.Removed); n > 0 {
			note += fmt.Sprintf(", shard assignments removed: %d", n)
		}
		return fmt.Sprintf("%s (%s)", sentence, note)
	})
}
