package settings

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/textinput"
)

// The layers of sources.
const (
	fromFlag = iota
	fromEnviron
	fromFile
)

// maxFileFaults bounds the report about a file, which may be that of another program.
const maxFileFaults = 20

// value is the text of a setting and its origin.
type value struct {
	text  string // cleaned, except for a secret; "" switches the setting off
	from  string // --node-id, AIONDB_HA_NODE_ID, or node_id in ha.json, line 2
	err   error  // why the text cannot be used
	layer int    // index into sources.layers
}

// sources holds the settings from flags, the environment and the config file.
type sources struct {
	defaults map[string]string   // see Flags
	layers   [3]map[string]value // in order of precedence; by Option.Name
	faults   faults
	warnings []string
	home     string // of the user
	// partial means that the config file was not understood completely. Settings may only seem to be missing.
	partial bool
}

// faults collects errors, one line each.
type faults struct{ list []error }

func (f *faults) add(format string, args ...any) {
	f.list = append(f.list, errors.New(strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", " ")))
}

// get returns the value with the highest precedence.
func (s *sources) get(name string) (value, bool) {
	for _, layer := range s.layers {
		if v, ok := layer[name]; ok {
			return v, v.text != ""
		}
	}
	text, ok := s.defaults[name]
	return value{text: text, from: Option{Name: name}.Env()}, ok
}

// readSources reads all settings as text. environ has the form of os.Environ.
func readSources(flags *Flags, environ []string) *sources {
	s := &sources{defaults: flags.Defaults}
	for i := range s.layers {
		s.layers[i] = make(map[string]value)
	}
	for _, pair := range environ {
		if home, is := strings.CutPrefix(pair, "HOME="); is {
			s.home = home
		}
	}
	for _, name := range slices.Sorted(maps.Keys(flags.values)) {
		s.set(fromFlag, name, flags.values[name], "--"+name)
	}
	s.readEnviron(environ)
	if file, ok := s.get(configOption); ok {
		s.readFile(file)
	}
	for _, o := range Options() {
		if v, _ := s.get(o.Name); v.err != nil {
			s.faults.add("%s: %v", v.from, v.err)
		}
	}
	slices.Sort(s.warnings)
	return s
}

func (s *sources) warn(format string, args ...any) {
	s.warnings = append(s.warnings, fmt.Sprintf(format, args...))
}

func (s *sources) set(layer int, name, text, from string) {
	if textinput.Unquote(text) == "" {
		return
	}
	v := value{text: strings.TrimSpace(text), from: from, layer: layer}
	if o := option(name); !o.Secret {
		if text, v.err = s.clean(o, v); v.err == nil {
			v.text = text
		}
	}
	s.layers[layer][name] = v
}

// readEnviron reads the variables with our prefix. An unknown one is probably
// misspelt but may belong to another program, so it causes only a warning.
func (s *sources) readEnviron(environ []string) {
	byEnv := map[string]string{EnvPrefix + "CONFIG": configOption}
	for _, o := range Options() {
		byEnv[o.Env()] = o.Name
	}
	// Used by the commands, by serve, by AionDB itself, and by the Rust crate.
	others := []string{EnvPrefix + "EXIT_WITH_STDIN", EnvPrefix + "ALGORITHM", EnvPrefix + "API_CA", EnvPrefix + "LIBRARY"}
	for _, pair := range environ {
		env, text, _ := strings.Cut(pair, "=")
		env = textinput.Trim(strings.TrimPrefix(textinput.Trim(env), "export "))
		if name, ok := byEnv[env]; ok {
			s.set(fromEnviron, name, text, env)
		} else if upper := strings.ToUpper(env); strings.HasPrefix(upper, EnvPrefix) && !slices.Contains(others, env) {
			s.warn("%s is not a setting%s", env, didYouMean(upper, optionNames(Option.Env)))
		}
	}
}

// readFile reads a config file.
func (s *sources) readFile(path value) {
	s.partial = true
	raw, err := credentials.ReadFile(path.text)
	if err != nil {
		s.faults.add("%s: the config file cannot be read: %v", path.from, err)
		return
	}
	members, err := parseFile(raw)
	if err != nil {
		s.faults.add("%s: %v", path.text, err)
		return
	}
	s.partial = false
	byKey, lines := fileKeys(), map[string]int{}
	for _, m := range slices.DeleteFunc(members, func(m member) bool { return isRemark(m.name) }) {
		o := byKey[fold(m.name)]
		if err := m.check(o, lines[o.Name]); err != nil {
			s.faults.add("%s: line %d: %v", path.text, m.line, err)
			s.partial = true
		} else {
			s.set(fromFile, o.Name, strings.Join(m.items, ","), fmt.Sprintf("%s in %s, line %d", m.name, path.text, m.line))
		}
		lines[o.Name] = m.line
		if o.Secret && len(m.items) > 0 {
			if err := credentials.CheckPrivate(path.text); err != nil {
				s.faults.add("%s contains a secret: %v", path.text, err)
			}
		}
		if len(s.faults.list) >= maxFileFaults {
			return
		}
	}
}

// fileKeys returns the settings by their folded keys.
func fileKeys() map[string]Option {
	keys := map[string]Option{}
	for _, o := range Options() {
		for _, key := range append(o.Aliases, o.Name, strings.TrimSuffix(o.Name, "-ms")) {
			keys[fold(key)] = o
		}
	}
	return keys
}

// check rejects a member that cannot be the setting o. earlier is a line that has set it, or 0.
func (m member) check(o Option, earlier int) error {
	_, notBare := textinput.Number(strings.Join(m.items, ","), nil)
	switch {
	case o.Name == "":
		name := m.name[:strings.IndexAny(m.name+":", ":=")] // a secret may follow
		return fmt.Errorf("unknown setting %.40q%s", name, didYouMean(strings.ToLower(name), optionNames(Option.FileKey)))
	case earlier > 0:
		return fmt.Errorf("%q is set twice, also in line %d: remove one", m.name, earlier)
	case !m.ok:
		return fmt.Errorf("%q must be a string, a number, true, false, or a list of strings; it may need quotes", m.name)
	case len(m.items) > 1 && o.isPath():
		return fmt.Errorf("%q takes one path, not a list", m.name)
	case strings.HasSuffix(o.Name, "-ms") && !strings.HasSuffix(fold(m.name), "ms") && notBare == nil:
		return fmt.Errorf("%q has no unit: add ms or s to the number, or write %s", m.name, o.FileKey())
	}
	return nil
}

func didYouMean(name string, candidates []string) string {
	if n := Nearest(name, candidates); n != "" {
		return ": did you mean " + n + "?"
	}
	return ": `aiondb-ha help serve` lists the settings"
}
