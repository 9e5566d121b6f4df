package conf

import (
	"maps"
	"strings"
	"testing"
)

func TestValidate(t *testing.T) {
	for _, c := range []struct{ name, value, want string }{
		{"work_mem", "64MB", ""}, {"pg_stat_statements.max", "1", ""}, {"search_path", `"$user", it's`, ""},
		{"pg_hba.10-app", `host "my db" "a#b@c" 10.0.0.0/8 md5`, ""},
		{"synchronous_commit", "off", "acknowledged commits"}, {"aiondb_guard.for_node", "on", "acknowledged commits"},
		{"aiondb_ha.stream", "relay", ""}, {"aiondb_ha.stream", "banana", "direct or relay"},
		{"aiondb_ha.slot_limit", "10GB", ""}, {"aiondb_ha.slot_limit", "lots", "a size"},
		{"aiondb_ha.strem", "relay", "no setting"},
		{"include_dir", "/tmp", "one server"}, {"primary_conninfo", "", "nodes need it"},
		{"FSYNC", "off", "lower case"}, {"fsync ", "off", "no name"}, {"a = 1\nfsync", "off", "no name"}, {"", "", "no name"},
		{"work_mem", "1MB'\nfsync = 'off", "one line"}, {"work_mem", "\xff", "UTF-8"},
		{"work_mem", strings.Repeat("1", MaxValueBytes+1), "at most"},
		{"pg_hba.", "host all all all md5", "no name"}, {"pg_hba.a", "include /etc/passwd", "no rule"},
		{"pg_hba.a", `host all all all md5 \`, "backslash"}, {"pg_hba.a", `host "all all all md5`, "open quote"},
		{"pg_hba.a", "host all a,@admins all md5", "names a file"},
	} {
		if err := Validate(c.name, c.value); (err == nil) != (c.want == "") || err != nil &&
			!strings.Contains(err.Error(), c.want) {
			t.Errorf("%q = %.40q: %v, want %q", c.name, c.value, err, c.want)
		}
	}
}

func TestRulesComeFirst(t *testing.T) {
	const node, own = "local node\n", "host own\n"
	v := Values{"pg_hba.b": "host b", "pg_hba.a": "host a", "work_mem": "1MB"}
	text := v.WithRules(own+node, node)
	if want := node + rulesBegin + "host a  # pg_hba.a\nhost b  # pg_hba.b\n" + rulesEnd + own; text != want {
		t.Errorf("got\n%swant\n%s", text, want)
	}
	saved := strings.ReplaceAll(text, "\n", "\r\n")
	if got := parse("", saved); len(got) != 2 || got["pg_hba.b"] != "host b" {
		t.Errorf("after an editor has changed the ends of lines: %q", got)
	}
	if got := (Values{}).WithRules(saved, node); strings.Contains(got, "pg_hba.") || !strings.Contains(got, "host own") {
		t.Errorf("without rules:\n%s", got)
	}
}

// A value that is valid returns from the files as it was, adds no other, and is written only once.
func FuzzValues(f *testing.F) {
	f.Add("archive_command", `cp '%p' \x''`)
	f.Add("a.b", "' # While this server is a replica:")
	f.Add("pg_hba.a", `host "x  # pg_hba.b" all all md5`)
	f.Add("pg_hba.a", `host "`+strings.TrimSpace(rulesEnd)+`" all all md5`)
	f.Fuzz(func(t *testing.T, name, value string) {
		if Validate(name, value) != nil {
			return
		}
		v := Values{name: value}
		rules := v.WithRules("host own\n", "")
		if got := parse(v.Text(Values{"timer": "1"}), rules); !maps.Equal(got, v) || v.WithRules(rules, "") != rules {
			t.Errorf("%q has become %q, with the rules\n%s", v, got, v.WithRules(rules, ""))
		}
	})
}
