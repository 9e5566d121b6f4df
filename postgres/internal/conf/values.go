package conf

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	// RulePrefix begins the name of a rule for pg_hba.conf. Rules apply in the order of their names.
	RulePrefix = "pg_hba."
	// MaxValues limits the number of values, and MaxValueBytes each of them.
	MaxValues, MaxValueBytes = 1000, 4096
)

// Values has settings of PostgreSQL and rules for pg_hba.conf by their names.
type Values map[string]string

// IsRule reports whether a name is that of a rule.
func IsRule(name string) bool { return strings.HasPrefix(name, RulePrefix) }

// Differing returns the sorted names that have another value, or none, in other.
func (v Values) Differing(other Values) (names []string) {
	for _, values := range []Values{v, other} {
		for name := range values {
			own, has := v[name]
			if theirs, there := other[name]; has != there || own != theirs {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// With returns a copy in which some names have their values of from, or none.
func (v Values) With(from Values, names ...string) Values {
	changed := Values{}
	maps.Copy(changed, v)
	for _, name := range names {
		delete(changed, name)
		if value, has := from[name]; has {
			changed[name] = value
		}
	}
	return changed
}

var (
	settingName = regexp.MustCompile(`^[a-z_][a-z0-9_]{0,62}(\.[a-z_][a-z0-9_]{0,62})?$`)
	ruleName    = regexp.MustCompile(`^` + regexp.QuoteMeta(RulePrefix) + `[a-z0-9][a-z0-9_-]{0,62}$`)
	ruleType    = regexp.MustCompile(`^(local|host(no)?(ssl|gssenc)|host) `)
	quoted      = regexp.MustCompile(`"[^"]*"`)
	// fileReference matches what makes PostgreSQL read names from a file.
	fileReference = regexp.MustCompile(`[ ,]@`)
)

// forbidden has the settings that the cluster does not take, with the reason.
var forbidden = []struct {
	names  *regexp.Regexp
	reason string
}{
	{regexp.MustCompile(`^(synchronous_(commit|standby_names)|fsync|full_page_writes|data_sync_retry|` +
		`ignore_invalid_pages|zero_damaged_pages|aiondb_guard\..*)$`), "acknowledged commits depend on it"},
	{regexp.MustCompile(`^(primary_.*|recovery_target.*|promote_trigger_file|hot_standby|wal_log_hints|` +
		`wal_receiver_(status_interval|create_temp_slot)|restart_after_crash|recovery_init_sync_method|track_activities)$`),
		"the nodes need it as it is"},
	{regexp.MustCompile(`^(listen_addresses|port|cluster_name|unix_socket_.*|data_directory|(config|hba|ident)_file|` +
		`external_pid_file|recovery_min_apply_delay|include(_dir|_if_exists)?)$`), "it belongs to one server"},
	{regexp.MustCompile(`^((pre|post)_auth_delay|db_user_namespace|local_preload_libraries|ignore_system_indexes)$`),
		"it could lock out the nodes or all clients"},
}

// Validate rejects a value whose name or text is unfit. Only PostgreSQL can judge the rest, see Trial.
func Validate(name, value string) error {
	switch {
	case IsRule(name) && !ruleName.MatchString(name):
		return fmt.Errorf("%.80q is no name for a rule: want one like %s10-app, in lower case", name, RulePrefix)
	case !IsRule(name) && !settingName.MatchString(name):
		return fmt.Errorf("%.80q is no name of a setting: want one like work_mem, in lower case", name)
	case len(value) > MaxValueBytes:
		return fmt.Errorf("the value of %s has %d bytes, and at most %d are allowed", name, len(value), MaxValueBytes)
	case !utf8.ValidString(value) || strings.ContainsFunc(value, unicode.IsControl):
		return fmt.Errorf("the value of %s must be one line of UTF-8, without tabs and other control characters", name)
	case IsRule(name):
		return validateRule(name, value)
	case strings.HasPrefix(name, "aiondb_ha."):
		return validateOwn(name, value)
	}
	for _, f := range forbidden {
		if f.names.MatchString(name) {
			return fmt.Errorf("%s cannot be set for the cluster, because %s: see docs/postgresql/settings.md", name, f.reason)
		}
	}
	return nil
}

// size matches what pg_size_bytes takes, up to a petabyte.
var size = regexp.MustCompile(`^(\d{1,15}|\d{1,9} ?[kM]B|\d{1,6} ?GB|\d{1,3} ?TB)$`)

// validateOwn checks a setting that the nodes read. PostgreSQL would take any name and value.
func validateOwn(name, value string) error {
	switch name {
	case "aiondb_ha.stream":
		if value != "direct" && value != "relay" {
			return fmt.Errorf("%s is %.40q: want direct or relay", name, value)
		}
	case "aiondb_ha.slot_limit":
		if !size.MatchString(value) {
			return fmt.Errorf("%s is %.40q: want a size such as 10GB", name, value)
		}
	default:
		return fmt.Errorf("there is no setting %s: the nodes know aiondb_ha.stream and aiondb_ha.slot_limit", name)
	}
	return nil
}

func validateRule(name, rule string) error {
	switch bare := quoted.ReplaceAllString(rule, "x"); {
	case !ruleType.MatchString(rule):
		return fmt.Errorf("%s is no rule: want one like \"host app app 10.0.0.0/8 scram-sha-256\"", name)
	case strings.ContainsAny(bare, `"#\`):
		return fmt.Errorf("the rule %s has an open quote, a comment or a backslash: put such characters in quotes", name)
	case fileReference.MatchString(bare):
		return fmt.Errorf("the rule %s names a file with @, which other nodes may lack: list the names instead", name)
	}
	return nil
}
