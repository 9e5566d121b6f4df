package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

// settingsPatience is how long a change of a setting waits for the servers to say what they have done with it.
const settingsPatience = 5 * time.Second

// otherSettings is the advice for a cluster with another engine.
const otherSettings = "configure that on each machine; `aiondb-ha config` has the settings of your own programs"

func (a *app) postgresSetCommand() *cobra.Command {
	return a.remote(&cobra.Command{Use: "set NAME=VALUE", Short: "give all servers a setting, or a rule for pg_hba.conf",
		Long: "A node tries the value before it is committed. It reaches every server, also those that are added later.\n" +
			"A rule has a name that begins with pg_hba. and rules apply in the order of their names, before a server's own.\n" +
			"The first match decides. A new database admits every role with a password, so end with a rule that rejects.",
		Example: "aiondb-ha postgres set work_mem=64MB\n" +
			"aiondb-ha postgres set pg_hba.10-app='hostssl app app 10.0.0.0/8 scram-sha-256'\n" +
			"aiondb-ha postgres set pg_hba.20-app-elsewhere='host all app all reject'"},
		forPostgres(otherSettings, withDryRun(simple(func(a *app, in *input) error {
			name, value, ok := strings.Cut(in.args[0], "=")
			if strings.HasSuffix(name, " ") { // as in postgresql.conf
				value = strings.TrimLeft(value, " ")
			}
			if strings.Count(value, "'") == 2 && value[0] == '\'' && value[len(value)-1] == '\'' {
				return misused("%.80q: leave out the quotes of postgresql.conf, which would become part of the value", value)
			}
			if name = settingName(name); !ok || name == "" {
				return misused("%.80q: want NAME=VALUE, such as work_mem=64MB", in.args[0])
			}
			return a.changeServerSetting(in, "set", name, func(c *api.Client) (api.Result, error) {
				return c.SetSetting(a.ctx, api.DatabaseSettings+name, value)
			})
		}))))
}

func (a *app) postgresUnsetCommand() *cobra.Command {
	return a.remote(&cobra.Command{Use: "unset NAME", Short: "remove a setting or a rule from all servers",
		Long:    "Each server then uses the value in its own files, or PostgreSQL's default.",
		Example: "aiondb-ha postgres unset work_mem"},
		forPostgres(otherSettings, withDryRun(simple(func(a *app, in *input) error {
			name := settingName(in.args[0])
			return a.changeServerSetting(in, "unset", name, func(c *api.Client) (api.Result, error) {
				return c.DeleteSetting(a.ctx, api.DatabaseSettings+name)
			})
		}))))
}

func (a *app) postgresShowCommand() *cobra.Command {
	return a.remote(&cobra.Command{Use: "show [NAME]", Short: "show the cluster's settings and rules, and their state",
		Long:    "It also shows the servers' own rules of pg_hba.conf, which decide if no rule of the cluster matches.",
		Example: "aiondb-ha postgres show"}, forPostgres(otherSettings, simple(func(a *app, in *input) error {
		c, err := a.client(in)
		if err != nil {
			return err
		}
		all, _, err := readServerSettings(a.ctx, c)
		if name := settingName(in.optional()); err == nil && name != "" {
			if all = all.only(name); len(all.Settings) == 0 {
				return fmt.Errorf("the cluster has no value for %s: SHOW in psql has that of a server", term.Safe(name))
			}
		}
		if err != nil {
			return err
		}
		return a.showServerSettings(in, all)
	})))
}

// settingName returns a name as the cluster stores it. PostgreSQL ignores the case.
func settingName(typed string) string { return strings.ToLower(strings.TrimSpace(typed)) }

// serverSetting is a setting or a rule with its state on the servers.
type serverSetting struct {
	Name  string  `json:"name"`
	Value *string `json:"value"` // null: it has been removed
	// Unused has the nodes on which that is not in effect, by the reason.
	Unused map[string][]protocol.NodeID `json:"unused"`
}

// serverSettings is what `postgres show` prints.
type serverSettings struct {
	Settings []serverSetting `json:"settings"`
	OwnRules []ownRules      `json:"own_rules,omitempty"`
}

// ownRules has the rules of pg_hba.conf that follow the cluster's on some nodes.
type ownRules struct {
	Nodes []protocol.NodeID `json:"nodes"`
	Rules []string          `json:"rules"` // null: those nodes have not reported them
}

// only returns what concerns one name. The servers' own rules concern every rule.
func (all serverSettings) only(name string) serverSettings {
	if !strings.HasPrefix(name, "pg_hba.") {
		all.OwnRules = nil
	}
	all.Settings = slices.DeleteFunc(all.Settings, func(s serverSetting) bool { return s.Name != name })
	return all
}

// groupOwnRules returns the own rules of the nodes with data, each list once.
func groupOwnRules(nodes []api.NodeInfo) (groups []ownRules) {
	for _, n := range nodes {
		var rules []string
		if n.Witness {
			continue
		} else if c := n.Condition; c != nil && c.Settings != nil {
			rules = c.Settings.OwnRules
		}
		i := slices.IndexFunc(groups, func(g ownRules) bool { return slices.Equal(g.Rules, rules) })
		if i < 0 {
			i, groups = len(groups), append(groups, ownRules{Rules: rules})
		}
		groups[i].Nodes = append(groups[i].Nodes, n.NodeID)
	}
	if len(groups) == 1 && groups[0].Rules == nil { // another engine, or an earlier release
		return nil
	}
	return groups
}

// changeServerSetting makes a change, and shows what the servers have done with it.
func (a *app) changeServerSetting(in *input, verb, name string, call func(*api.Client) (api.Result, error)) error {
	c, err := a.client(in)
	if err != nil {
		return err
	}
	result, err := call(c)
	if err != nil {
		return err
	}
	if a.dryRun() {
		return a.would(in, "%s %s on all servers", verb, term.Safe(name))
	}
	for began := time.Now(); ; time.Sleep(restartPoll) {
		all, reported, err := readServerSettings(a.ctx, c)
		if err != nil {
			return fmt.Errorf("the change is committed, but its state is unknown: %w", err)
		}
		if reported || time.Since(began) > settingsPatience {
			if all = all.only(name); len(all.Settings) == 0 && !result.Changed && !in.json {
				_, err := fmt.Fprintf(a.stdout, "the cluster has no value for %s\n", term.Safe(name))
				return err
			} else if len(all.Settings) == 0 {
				all.Settings = []serverSetting{{Name: name, Unused: map[string][]protocol.NodeID{}}}
			}
			return a.showServerSettings(in, all)
		}
	}
}

// readServerSettings returns the cluster's values, and the removals that are not in effect. reported is true if all
// servers that run have said what they have done with them.
func readServerSettings(ctx context.Context, c *api.Client) (_ serverSettings, reported bool, _ error) {
	list, err := c.AllSettings(ctx, api.DatabaseSettings)
	if err != nil {
		return serverSettings{}, false, err
	}
	nodes, err := c.Nodes(ctx)
	values := map[string]string{}
	for _, s := range list.Settings {
		values[strings.TrimPrefix(s.Key, api.DatabaseSettings)] = s.Value
	}
	all, reported := describeServerSettings(values, nodes)
	return serverSettings{all, groupOwnRules(nodes)}, reported, err
}

func describeServerSettings(values map[string]string, nodes []api.NodeInfo) (all []serverSetting, reported bool) {
	digest, names := api.SettingsDigest(values), slices.Collect(maps.Keys(values))
	unused := map[protocol.NodeID]map[string]string{}
	reported = true
	for _, n := range nodes {
		switch c := n.Condition; {
		case n.Witness:
		case !n.Alive:
			unused[n.NodeID] = map[string]string{"*": "unknown while down"}
		case c == nil || c.Settings == nil || c.Settings.Digest != digest:
			unused[n.NodeID], reported = map[string]string{"*": "not applied yet"}, false
		default:
			unused[n.NodeID], names = c.Settings.Unused, slices.AppendSeq(names, maps.Keys(c.Settings.Unused))
		}
	}
	slices.Sort(names)
	all = []serverSetting{}
	for _, name := range slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == "*" }) {
		s := serverSetting{Name: name, Unused: map[string][]protocol.NodeID{}}
		if value, has := values[name]; has {
			s.Value = &value
		}
		for _, n := range nodes {
			if why := cmp.Or(unused[n.NodeID][name], unused[n.NodeID]["*"]); why != "" {
				s.Unused[why] = append(s.Unused[why], n.NodeID)
			}
		}
		all = append(all, s)
	}
	return all, reported
}

func (a *app) showServerSettings(in *input, all serverSettings) error {
	if in.json {
		return a.object(all)
	}
	if err := a.showSettingsTable(all.Settings); err != nil {
		return err
	}
	_, err := fmt.Fprint(a.stdout, describeOwnRules(all.OwnRules))
	return err
}

func describeOwnRules(groups []ownRules) string {
	var text strings.Builder
	for _, g := range groups {
		if g.Rules == nil {
			fmt.Fprintf(&text, "\nnode %s has not reported the rest of its pg_hba.conf\n", protocol.ListNodes(g.Nodes))
			continue
		}
		fmt.Fprintf(&text, "\nif no rule of the cluster matches, the rest of pg_hba.conf decides, on node %s:\n",
			protocol.ListNodes(g.Nodes))
		for _, rule := range g.Rules {
			fmt.Fprintf(&text, "  %s\n", term.Safe(rule))
		}
	}
	if len(groups) > 0 {
		text.WriteString("to keep others out, end the cluster's rules with one whose method is reject\n")
	}
	return text.String()
}

func (a *app) showSettingsTable(all []serverSetting) error {
	if len(all) == 0 {
		fmt.Fprintln(a.stdout, "the cluster has no settings for PostgreSQL: see aiondb-ha postgres set --help")
		return nil
	}
	tab, next := term.NewTable("NAME", "VALUE", "STATE"), ""
	for _, s := range all {
		var states []string
		for _, why := range slices.Sorted(maps.Keys(s.Unused)) {
			states = append(states, term.Safe(why)+" on node "+strings.ReplaceAll(strings.Trim(fmt.Sprint(s.Unused[why]), "[]"),
				" ", ", "))
			if next = cmp.Or(next, "aiondb-ha status has the causes"); why == "pending restart" {
				next = "restart the servers with: aiondb-ha postgres restart"
			}
		}
		value := "(not set)"
		if s.Value != nil {
			value = term.Safe(*s.Value)
		}
		tab.Row(term.Safe(s.Name), value, cmp.Or(strings.Join(states, "; "), "in effect"))
	}
	if err := tab.Write(a.stdout, a.style()); err != nil || next == "" {
		return err
	}
	_, err := fmt.Fprintln(a.stdout, next)
	return err
}
