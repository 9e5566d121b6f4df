// Package backrest runs pgBackRest for a cluster. It writes the configuration, decides which backup is due, and
// restores one with the right timeline. The format of the backups and their expiry are pgBackRest's.
// docs/postgresql/backup.md is the manual.
package backrest

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/aiondb/aiondb-ha/internal/textinput"
)

// DefaultKeepDays is how far a restore can go back, unless the operator says otherwise.
const DefaultKeepDays = 14

const (
	repoType, repoPath, repoBucket = "repo1-type", "repo1-path", "repo1-s3-bucket"
	retention, retentionType       = "repo1-retention-full", "repo1-retention-full-type"
	passphrase                     = "repo1-cipher-pass" //nolint:gosec // G101: the name of an option

	// localHead begins the part of a configuration that belongs to one machine.
	localHead = "\n# This machine:\n"
)

// Options has the options of pgBackRest that all nodes share, by their names. It may have credentials.
type Options map[string]string

var (
	// sharedOption leaves out what could make archive-push accept a file that it has not stored.
	sharedOption = regexp.MustCompile(`^(repo1-[a-z0-9-]{1,40}|compress-(type|level)|process-max|` +
		`(io|db|protocol|archive)-timeout)$`)
	secretOption = regexp.MustCompile(`-(key|secret|token|pass)$`)
	s3Location   = regexp.MustCompile(`^(?i:s3)://([\w.-]+)(/[^?#]*)?$`)
)

// ParseOptions reads lines NAME=VALUE, as in pgbackrest.conf. No error has a part of the text.
func ParseOptions(raw []byte) (Options, error) {
	text, _, _ := strings.Cut(string(textinput.Decode(raw)), localHead)
	o := Options{}
	for i, line := range strings.Split(text, "\n") {
		if line = textinput.Trim(line); line == "" || line[0] == '#' || line[0] == ';' || line == "[global]" {
			continue
		}
		name, value, _ := strings.Cut(line, "=")
		name, value = strings.ToLower(textinput.Trim(name)), textinput.Trim(value)
		if name != passphrase { // pgBackRest takes each character of it, and must open the repository without us
			value = textinput.Value(value)
		}
		if err := (Options{name: value}).Validate(); err != nil {
			return nil, fmt.Errorf("line %d: %w", i+1, err)
		} else if earlier, has := o[name]; has && earlier != value {
			return nil, fmt.Errorf("line %d: an earlier line gives this option another value: remove one", i+1)
		}
		o[name] = value
	}
	return o, nil
}

// Warnings returns what the operator may not have meant. No warning has a part of a value.
func (o Options) Warnings() []string {
	if textinput.Value(o[passphrase]) == o[passphrase] {
		return nil
	}
	return []string{passphrase + " has quotes or a comment, which pgBackRest takes as part of the passphrase: a " +
		"restore needs exactly the same line"}
}

// Validate rejects what must not get into a configuration.
func (o Options) Validate() error {
	for name, value := range o {
		if !sharedOption.MatchString(name) || value == "" || strings.ContainsFunc(value, unicode.IsControl) {
			return errors.New("want NAME=VALUE with one of pgBackRest's options repo1-*, compress-type, compress-level, " +
				"process-max or *-timeout")
		}
	}
	return nil
}

// At returns the options for a repository: a directory, or s3://BUCKET/PATH.
func At(location string) (Options, error) {
	o := Options{repoType: "posix", repoPath: filepath.Clean(location)}
	if found := s3Location.FindStringSubmatch(location); found != nil {
		o = Options{repoType: "s3", repoBucket: found[1], repoPath: filepath.Clean("/" + found[2])}
	}
	if path := o[repoPath]; !filepath.IsAbs(path) || o.Validate() != nil || textinput.Value(path) != path {
		return nil, errors.New("the repository must be the full path of a directory, or s3://BUCKET/PATH without keys")
	}
	return o, nil
}

// With returns the options of a repository together with an operator's. It fails if they do not suffice to reach it.
func (o Options) With(given Options) (Options, error) {
	all := maps.Clone(o)
	maps.Copy(all, given)
	if all.Location() != o.Location() || all[repoType] != o[repoType] {
		return nil, fmt.Errorf("the options name another repository than %s: remove %s, %s and %s", o.Location(), repoType,
			repoPath, repoBucket)
	}
	needed := []string{"repo1-s3-endpoint", "repo1-s3-region"}
	if all["repo1-s3-key-type"] == "" {
		needed = append(needed, "repo1-s3-key", "repo1-s3-key-secret")
	}
	needed = slices.DeleteFunc(needed, func(name string) bool { return all[name] != "" })
	if all.Dir() == "" && len(needed) > 0 {
		return nil, fmt.Errorf("S3 needs %s: put them into a file, and name it with --options", strings.Join(needed, ", "))
	}
	return all, nil
}

// Keep sets the retention.
func (o Options) Keep(days int) { o[retentionType], o[retention] = "time", strconv.Itoa(days) }

// Dir returns the directory of the repository, or "" for S3.
func (o Options) Dir() string {
	if o[repoType] == "s3" {
		return ""
	}
	return o[repoPath]
}

// Location returns the repository as At takes it.
func (o Options) Location() string {
	if o[repoType] == "s3" {
		return "s3://" + o[repoBucket] + o[repoPath]
	}
	return o[repoPath]
}

// Server is where pgBackRest finds the server of a node.
type Server struct {
	Dir  string // has the socket, and the data in "data"
	Port int
	Role string
}

// Text returns pgbackrest.conf for a node.
func (o Options) Text(stanza string, s Server) []byte {
	all := Options{"repo1-bundle": "y", "compress-type": "lz4"} // not every build has zst
	if o[retention] == "" {
		all.Keep(DefaultKeepDays)
	}
	maps.Copy(all, o)
	text := []byte("# `aiondb-ha setup backup` writes this file. Give it changes with --options.\n[global]\n")
	for _, name := range slices.Sorted(maps.Keys(all)) {
		text = fmt.Appendf(text, "%s=%s\n", name, all[name])
	}
	// The service can write nowhere else, and has a /tmp of its own.
	return fmt.Appendf(text, localHead+"lock-path=%[1]s/pgbackrest\nspool-path=%[1]s/pgbackrest\nlog-level-file=off\n"+
		"start-fast=y\n\n[%s]\npg1-path=%[1]s/data\npg1-socket-path=%[1]s\npg1-port=%[3]d\npg1-user=%s\n", s.Dir, stanza,
		s.Port, s.Role)
}

// redact removes the credentials from a text. The answer of an object store may repeat them.
func (o Options) redact(text string) string {
	for name, value := range o {
		if secretOption.MatchString(name) {
			text = strings.ReplaceAll(text, value, "<redacted>")
		}
	}
	return text
}
