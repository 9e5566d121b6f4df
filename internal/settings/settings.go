package settings

import (
	"cmp"
	"errors"
	"net"
	"os/exec"
	"slices"

	"github.com/hashicorp/go-hclog"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/credentials"
)

// Settings is everything that `aiondb-ha serve` needs.
type Settings struct {
	// Enabled is false if the operator has switched this node off. Then nothing
	// else is set or checked.
	Enabled bool
	// Node configures the node. The caller sets Version and Logger. When the ports are
	// bound, it sets DatabaseAddr with AdvertiseData, and APIAddr with Advertise.
	Node ha.Config
	// Engine is the database of the node. The others are for EnginePostgres, "" for the
	// default.
	Engine  Engine
	PGBin   string
	PGUser  string
	PGAdopt string
	// PGInitdbOptions are separated by spaces.
	PGInitdbOptions string
	PGWithoutGuard  bool
	PGForwardLog    bool
	// These are for EngineAionDB.
	AionDBBin             string
	AionDBAdopt           string
	AionDBCheckpointBytes int64
	AionDBColdStandby     bool
	AionDBUnscheduled     bool
	// APIAddr and DataAddr are where to listen.
	APIAddr  string
	DataAddr string
	// APIAddrSet is true if APIAddr is not the default. Programs that embed a node serve the
	// API only then.
	APIAddrSet bool
	// APITLS reports whether the API uses TLS, with the certificate in APICert and APIKey
	// or, if they are empty, one that the node issues.
	APITLS   bool
	APICert  string
	APIKey   string
	LogLevel hclog.Level
	LogJSON  bool // one JSON object a line
	// RoleCommand is the program to run when the role of the node changes, "" for none.
	RoleCommand string
	// Warnings are for the log.
	Warnings []string
}

// Engine is a kind of database.
type Engine string

// The engines.
const (
	EngineDemo     Engine = "demo"
	EnginePostgres Engine = "postgres"
	EngineAionDB   Engine = "aiondb"
)

// Load reads and checks all settings. environ has the form of os.Environ. The
// error joins all faults. Each is one line, names the setting, and contains no
// secret. After a mistake in the syntax or keys of the config file, it has only those of
// that file.
func Load(flags *Flags, environ []string) (Settings, error) {
	l := newLoader(flags, environ)
	if l.partial {
		return Settings{Warnings: l.warnings}, errors.Join(l.faults.list...)
	}
	out := Settings{Enabled: l.boolean("enabled", true), LogLevel: l.logLevel(), LogJSON: l.logJSON()}
	if !out.Enabled {
		return Settings{Warnings: l.warnings}, errors.Join(l.faults.list...)
	}
	l.engine(&out)
	l.fields(&out)
	l.excuseTimes()
	out.Node.Credentials = l.credentials()
	out.Node.Credentials.API = l.apiTokens()
	out.Node.Reload = func() (ha.Credentials, error) {
		l := newLoader(flags, environ)
		if l.partial {
			return ha.Credentials{}, errors.Join(l.faults.list...)
		}
		c := l.credentials()
		credentials.Set(c).Check(l.explain)
		if len(l.faults.list) > 0 {
			return c, errors.Join(l.faults.list...)
		}
		c.API = l.apiTokens()
		credentials.Set(c).Check(l.explain)
		c.API.Unusable = errors.Join(l.faults.list...)
		return c, nil
	}
	l.roleCommand(&out)
	l.addresses(&out)
	l.api(&out)
	for _, err := range flatten(out.Node.Validate()) {
		var fault *ha.FieldError
		if errors.As(err, &fault) {
			l.explain(fault.Field, fault.Err)
		}
	}
	out.Warnings = l.warnings
	return out, errors.Join(l.faults.list...)
}

// flatten returns the errors that errors.Join has joined.
func flatten(err error) []error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()
	}
	return nil
}

// Advertise returns the address by which others reach a listener bound to actual.
// If that is all interfaces, it has the host that the node advertises for its HA
// port.
func (s Settings) Advertise(actual net.Addr) string {
	bound, port, err := net.SplitHostPort(actual.String())
	if err != nil || bound != "" && !net.ParseIP(bound).IsUnspecified() {
		return actual.String()
	}
	advertised := s.Node.AdvertiseAddr
	if advertised == "" {
		advertised = s.Node.Nodes[s.Node.NodeID-1]
	}
	host, _, err := net.SplitHostPort(advertised)
	if err != nil {
		return actual.String()
	}
	return net.JoinHostPort(host, port)
}

// AdvertiseData returns the address by which others reach a database that listens at actual.
func (s Settings) AdvertiseData(actual net.Addr) string {
	if s.Node.DatabaseAddr != "" {
		return s.Node.DatabaseAddr
	}
	return s.Advertise(actual)
}

// loader reads settings into fields of ha.Config and remembers where each value
// came from, so that it can explain what Config.Validate finds.
type loader struct {
	*sources
	origins map[string]string // by field; alreadyReported for a value that could not be read
}

const alreadyReported = ""

func newLoader(flags *Flags, environ []string) *loader {
	return &loader{readSources(flags, environ), make(map[string]string)}
}

// explain reports a fault in a field under the name of the setting it came from.
func (l *loader) explain(field string, err error) {
	where, ok := l.origins[field]
	if !ok {
		where = field
	} else if where == alreadyReported {
		return
	}
	l.faults.add("%s: %v", where, err)
}

// text returns the value of a setting for a field, "" if it is not set.
func (l *loader) text(field, name string) string {
	text, where := l.setting(name)
	l.origins[field] = where
	return text
}

// setting returns the value of a setting and where it came from; if it is not
// set, "" and its variable.
func (l *loader) setting(name string) (text, where string) {
	if v, ok := l.get(name); ok {
		return v.text, v.from
	}
	return "", Option{Name: name}.Env()
}

func (l *loader) boolean(name string, otherwise bool) bool {
	text, where := l.setting(name)
	if text == "" {
		return otherwise
	}
	value, err := parseBool(text)
	if err != nil {
		l.faults.add("%s: %v", where, err)
		return otherwise
	}
	return value
}

// number reads an integer. It returns 0 and false if the setting is missing or wrong.
func (l *loader) number(name string) (n uint64, ok bool) {
	text, where := l.setting(name)
	if text == "" {
		return 0, false
	}
	n, err := option(name).parseNumber(text, nil)
	if err != nil {
		l.faults.add("%s: %v", where, err)
	}
	return n, err == nil
}

// engine reads which database to run.
func (l *loader) engine(out *Settings) {
	text, where := l.setting("engine")
	out.Engine = ParseEngine(text)
	if out.Engine != EngineDemo && out.Engine != EnginePostgres && out.Engine != EngineAionDB {
		l.faults.add("%s: there is no engine %q: choose %s, %s or %s", where, text, EngineDemo, EnginePostgres,
			EngineAionDB)
		out.Engine = ""
	}
}

// ParseEngine returns the usual name of an engine, which may not exist.
func ParseEngine(text string) Engine { return cmp.Or(Engine(option("engine").word(text)), EngineDemo) }

// roleCommand rejects a program that cannot be run now, and not only at the first failover.
func (l *loader) roleCommand(out *Settings) {
	text, where := l.setting("role-command")
	if text == "" {
		return
	}
	var err error
	if out.RoleCommand, err = exec.LookPath(text); err != nil {
		l.faults.add("%s: %v: name an executable file, without arguments", where, err)
	}
}

func (l *loader) logLevel() hclog.Level {
	text, where := l.setting("log-level")
	if text == "" {
		return hclog.Info
	}
	level := hclog.LevelFromString(option("log-level").word(text))
	if level == hclog.NoLevel {
		l.faults.add("%s: there is no level %q: use trace, debug, info, warn, error or off", where, text)
		return hclog.Info
	}
	return level
}

func (l *loader) logJSON() bool {
	text, where := l.setting("log-format")
	if text = option("log-format").word(text); text != "" && text != "text" && text != "json" {
		l.faults.add("%s: there is no format %q: use text or json", where, text)
	}
	return text == "json"
}

// excuseTimes silences Validate about all three times if one is unreadable. Comparing the
// others with its default would report false errors.
func (l *loader) excuseTimes() {
	times := []string{"HealthCheckInterval", "HealthCheckTimeout", "ElectionTimeout"}
	if slices.ContainsFunc(times, func(field string) bool { return l.origins[field] == alreadyReported }) {
		for _, field := range times {
			l.origins[field] = alreadyReported
		}
	}
}
