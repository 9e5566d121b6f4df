// Package settings reads flags, the environment and a config file into the
// configuration of a served node.
//
//	--node-id 1   >   AIONDB_HA_NODE_ID=1   >   {"node_id": 1}   >   default
//
// A setting has one name in three spellings, and the first place that sets it
// wins. An empty value counts as not set. A secret can also be in a file
// (auth-token-file) and is rejected as a flag, because every user of a machine can
// read its command lines.
//
// ha.Config.Validate decides what is valid. This package adds where each wrong
// value came from, and reports all faults at once, one line each. It writes
// nothing to disk.
package settings

import (
	"flag"
	"fmt"
	"slices"
)

// Fixed returns the settings that a running node cannot change, by their variables.
func Fixed(flags *Flags, environ []string) map[string]string {
	s := readSources(flags, environ)
	fixed := map[string]string{}
	for _, o := range Options() {
		if v, ok := s.get(o.Name); ok && !o.Live {
			fixed[o.Env()] = v.text
		}
	}
	return fixed
}

// configOption names the config file and cannot be set in it.
const configOption = "config"

// Flags holds the settings of a command line; see Register.
type Flags struct {
	// Defaults replaces the defaults of settings, by name, for a program that embeds a node.
	Defaults map[string]string

	values  map[string]string
	refused []Option // secrets
}

// Err returns an error if the command line contains a secret. Call it after
// parsing.
func (f *Flags) Err() error {
	for _, o := range f.refused {
		return fmt.Errorf("--%s: every user of this machine can read command lines: use --%s-file FILE or %s",
			o.Name, o.Name, o.Env())
	}
	return nil
}

// Register adds a flag for every option and --config, without usage texts; see
// Options. The flags of secrets exist only so that Err can explain the rejection.
func Register(fs *flag.FlagSet) *Flags {
	f := &Flags{values: make(map[string]string)}
	for _, o := range Options() {
		if o.Secret {
			// Returning an error here would make package flag print the value.
			fs.Func(o.Name, "", func(string) error { f.refused = append(f.refused, o); return nil })
			continue
		}
		set := func(v string) error { f.values[o.Name] = v; return nil }
		if o.IsSwitch() {
			fs.BoolFunc(o.Name, "", set)
		} else {
			fs.Func(o.Name, "", set)
		}
	}
	fs.Func(configOption, "", func(v string) error { f.values[configOption] = v; return nil })
	return f
}

// Nearest returns the candidate closest to a misspelt name, "" if none is close.
func Nearest(name string, candidates []string) string {
	best, at := "", max(2, len(name)/3)+1
	for _, c := range candidates {
		if len(name)-len(c) >= at { // the distance is at least that, and takes long to compute for a long name
			continue
		}
		if d := distance(name, c); d < at {
			best, at = c, d
		}
	}
	return best
}

// distance returns the Damerau-Levenshtein distance of a and b: how many letters to
// insert, delete, replace or swap with their neighbour.
func distance(a, b string) int {
	before, last := []int(nil), make([]int, len(b)+1)
	for j := range last {
		last[j] = j
	}
	for i := range len(a) {
		row := append(make([]int, 0, len(b)+1), i+1)
		for j := range len(b) {
			cost := 1
			if a[i] == b[j] {
				cost = 0
			}
			d := min(row[j]+1, last[j+1]+1, last[j]+cost)
			if i > 0 && j > 0 && a[i] == b[j-1] && a[i-1] == b[j] {
				d = min(d, before[j-1]+1)
			}
			row = append(row, d)
		}
		before, last = last, row
	}
	return last[len(b)]
}

func optionNames(spell func(Option) string) []string {
	var names []string
	for _, o := range Options() {
		names = append(names, spell(o))
	}
	slices.Sort(names)
	return names
}
