package process

import (
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

var (
	// ofMachine matches the causes that a new copy of the data would meet again. Only messages depend on these patterns.
	ofMachine = regexp.MustCompile(`(?i)no space left|quota exceeded|permission denied|not permitted|` +
		`read-only file system|allocate memory|out of memory|too many open|signal:? (9|killed)|parameter settings|` +
		`could not (load library|access file|bind)|compiled with|executable file`)
	// ofData matches the complaints of a server about its data. After "Future log output" they are in another file.
	ofData = regexp.MustCompile(`PANIC:|startup process|checkpoint|control file|checksum|timeline|status of transaction|` +
		`invalid (page|data in file|magic|record)|WAL (directory|file|segment|ends|contains)|Future log output|` +
		`\b(base|global|pg_(wal|xact|multixact|subtrans|twophase|logical|replslot|commit_ts|notify|serial|snapshots))[/"]`)
)

// Keeps returns the message for data that this node does not give up. Without a primary, it may be the only good copy.
func (h *Home) Keeps(reason string, hasPrimary bool) string {
	text := fmt.Sprintf("this node keeps the data in %s and stops PostgreSQL: %s. To go on with this data, as after "+
		"pg_upgrade or a restore, stop all nodes and let a new cluster adopt it: see "+
		"docs/postgresql/backup.md#going-on-with-that-data. `aiondb-ha postgres upgrade` changes the major version "+
		"without that", h.Data(), reason)
	if hasPrimary {
		text += fmt.Sprintf(". If the primary has the right data, set this aside and copy that with: aiondb-ha node "+
			"discard %d", h.Node)
	}
	return text
}

// RecopyCommand returns how an operator orders a new copy of the data.
func (h *Home) RecopyCommand() string {
	return "aiondb-ha postgres recopy " + files.ShellWord(filepath.Dir(h.Dir))
}

// Damaged adds the remedy to an error of reading the data or of a server that has ended, if a new copy could help. That
// needs a primary, and a cause in the data: a copy keeps the configuration and the machine.
func (h *Home) Damaged(err error, hasPrimary bool) error {
	cause := err.Error()
	if ofMachine.MatchString(cause) || errors.Is(err, ErrEnded) && !ofData.MatchString(LastComplaint(h.Path(LogFile))) {
		return err
	} else if !hasPrimary {
		return fmt.Errorf("%w. If the data is damaged, start the other nodes: a new copy needs a primary", err)
	}
	return fmt.Errorf("%w. If the data is damaged, run: %s", err, h.RecopyCommand())
}

// OutOfSpace reports whether a message of PostgreSQL or its programs is about a full disk. PostgreSQL 15 gives no cause
// if a login cannot write the cache of the catalogs.
func OutOfSpace(message string) bool {
	return strings.Contains(message, "No space left on device") || strings.Contains(message, " quota exceeded") ||
		strings.Contains(message, "could not write init file")
}
