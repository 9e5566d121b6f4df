package install

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/textinput"
	"github.com/aiondb/aiondb-ha/postgres"
)

// majorVersion matches the output of `postgres --version`.
var majorVersion = regexp.MustCompile(`\(PostgreSQL\) (\d+)`)

// majorOf returns the major version of the server in a directory, or 0.
func majorOf(ctx context.Context, bin string) (major int) {
	program := filepath.Join(bin, "postgres")
	out, _ := exec.CommandContext(ctx, program, "--version").Output() //nolint:gosec // G204: the operator chooses it
	if found := majorVersion.FindSubmatch(out); found != nil {
		major, _ = strconv.Atoi(string(found[1]))
	}
	return major
}

// choosePostgres returns the directory of the programs with the cluster's major version. If the invitation has no
// version yet, it gets theirs. bin is what the operator has named, or "".
func (m *Machine) choosePostgres(ctx context.Context, inv *Invitation, bin string) (_ string, err error) {
	if packaged := fmt.Sprintf("/usr/lib/postgresql/%d/bin", inv.Major); bin == "" && exists(packaged+"/postgres") {
		bin = packaged
	} else if bin == "" {
		if bin, err = postgres.FindBin(); err != nil {
			return "", err
		}
	}
	guard, err := postgres.FindGuard(bin)
	if err != nil {
		return "", fmt.Errorf("%w: name the directory of its programs with --pg-bin", err)
	}
	major := majorOf(ctx, bin)
	if inv.Major != 0 && major != inv.Major {
		return "", fmt.Errorf("the cluster runs PostgreSQL %d, and %s has version %d: install version %[1]d, or name "+
			"its programs with --pg-bin", inv.Major, bin, major)
	}
	if inv.Major = major; guard == "" {
		m.Warn(fmt.Sprintf("PostgreSQL %d will run without aiondb_guard (docs/postgresql/overview.md): run `%s`, "+
			"and restart the node", major, m.command("aiondb-ha", "postgres", "install-guard", "--pg-bin", bin)))
	}
	return bin, nil
}

// The variables of AionDB's server that all nodes share.
const (
	aiondbUser        = "AIONDB_BOOTSTRAP_USER"
	aiondbPassword    = "AIONDB_BOOTSTRAP_PASSWORD" //nolint:gosec // G101: the name of a variable
	aiondbTLS         = "AIONDB_PGWIRE_TLS_MODE"
	aiondbUnencrypted = "AIONDB_ALLOW_UNENCRYPTED_STORAGE"
)

var aiondbVariables = []string{aiondbUser, aiondbPassword, aiondbTLS, aiondbUnencrypted}

// newAionDB returns the variables of a new cluster. An adopted database has its roles, and would ignore a new password.
func newAionDB(f Founding) map[string]string {
	variables := map[string]string{aiondbTLS: "require"}
	if f.Source.Adopt == "" {
		variables[aiondbUser], variables[aiondbPassword] = "admin", "Aa1-"+rand.Text() // a character of each class
	}
	if f.Unencrypted {
		variables[aiondbUnencrypted] = "true"
	}
	return variables
}

// readAionDB returns the text of this machine's variables for AionDB, or nil if it has no such file.
func (m *Machine) readAionDB() ([]byte, error) {
	if !exists(m.path(aiondbFile)) {
		return nil, nil
	}
	return credentials.ReadPrivateFile(m.path(aiondbFile))
}

// sharedAionDB returns those of the variables that all nodes share.
func (m *Machine) sharedAionDB() (map[string]string, error) {
	raw, err := m.readAionDB()
	variables := variablesIn(raw)
	maps.DeleteFunc(variables, func(name, _ string) bool { return !slices.Contains(aiondbVariables, name) })
	return variables, err
}

// planAionDB returns the file of variables for a new node: an operator's text, and what it lacks of the invitation.
// systemd and a shell read those lines alike.
func (m *Machine) planAionDB(inv Invitation) ([]byte, error) {
	if len(inv.AionDB) == 0 {
		return nil, nil
	}
	raw, err := m.readAionDB()
	if err != nil {
		return nil, err
	}
	text, err := normalizeVariables(raw)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", m.path(aiondbFile), err)
	}
	has := variablesIn(text)
	if text == nil {
		text = []byte("# The variables of AionDB's server. The service reads them at its start.\n")
	}
	for _, name := range slices.Sorted(maps.Keys(inv.AionDB)) {
		if value, is := has[name]; !is {
			text = fmt.Appendf(text, "%s='%s'\n", name, inv.AionDB[name])
		} else if value != inv.AionDB[name] {
			err = errors.Join(err, fmt.Errorf("%s in %s is not that of the cluster: remove that line", name,
				m.path(aiondbFile)))
		}
	}
	return text, err
}

// normalizeVariables returns an operator's file in UTF-8 with LF, and with the shared variables in the form that the
// other nodes get. It rejects the lines of a shell script that systemd would read differently.
func normalizeVariables(raw []byte) (text []byte, _ error) {
	for i, line := range slices.Collect(strings.Lines(string(textinput.Decode(raw)))) {
		for name, value := range variablesIn([]byte(line)) { // one at most
			_, typed, _ := strings.Cut(line, "=")
			if strings.HasPrefix(name, "export ") || textinput.Value(typed) != value && !strings.HasPrefix(name, ";") {
				return nil, fmt.Errorf("line %d: systemd knows neither export nor a comment after a value: write only "+
					"NAME='VALUE'", i+1)
			} else if slices.Contains(aiondbVariables, name) && !strings.Contains(value, "'") {
				line = name + "='" + value + "'"
			}
		}
		text = append(text, strings.TrimSuffix(line, "\n")+"\n"...)
	}
	return text, nil
}

// variablesIn returns the variables of a file for systemd's EnvironmentFile.
func variablesIn(raw []byte) map[string]string {
	variables := map[string]string{}
	for line := range strings.Lines(string(textinput.Unindent(raw))) {
		if name, value, is := strings.Cut(line, "="); is {
			variables[textinput.Trim(name)] = textinput.Unquote(value)
		}
	}
	return variables
}

// withFlags makes an engine's error name the flag of the set-up in place of its variable.
func withFlags(err error) error {
	if err == nil {
		return nil
	}
	return errors.New(strings.ReplaceAll(err.Error(), "choose another directory, or set "+aiondbUnencrypted+"=true",
		"mount one there, or found the cluster with --unencrypted-storage"))
}
