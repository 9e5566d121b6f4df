package archive

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/plan/archiving"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	ready, done                 = ".ready", ".done"
	historySuffix, backupSuffix = ".history", ".backup"
)

// archivable matches the files that PostgreSQL archives. No such name needs quotes in a shell.
var archivable = regexp.MustCompile(`^([0-9A-F]{24}(\.partial|\.[0-9A-F]{8}\.backup)?|[0-9A-F]{8}\.history)$`)

// naming converts between files and their names. Its value is the size of a segment.
type naming uint64

func (n naming) perID() uint64 { return 1 << 32 / uint64(n) }

func (n naming) name(f archiving.File) string {
	if f.IsHistory() {
		return fmt.Sprintf("%08X%s", f.Number, historySuffix)
	}
	return fmt.Sprintf("%08X%08X%08X", uint64(f.Timeline), f.Number/n.perID(), f.Number%n.perID())
}

// file reports whether a name is that of a whole segment or of a history file, and returns that.
func (n naming) file(name string) (f archiving.File, is bool) {
	field := func(i int) uint64 {
		number, _ := strconv.ParseUint(name[8*i:8*i+8], 16, 32) // the comparison below finds an error
		return number
	}
	switch len(name) {
	case 8 + len(historySuffix):
		f.Number = field(0)
	case 3 * 8:
		f = archiving.File{Timeline: protocol.Epoch(field(0)), Number: field(1)*n.perID() + field(2)}
	}
	return f, n.name(f) == name
}

// set returns the files among some names.
func (n naming) set(names []string) archiving.Set {
	var all []archiving.File
	for _, name := range names {
		if f, is := n.file(name); is {
			all = append(all, f)
		}
	}
	return archiving.SetOf(all...)
}

// describe names the files of a set that is not empty, for a message.
func (n naming) describe(s archiving.Set) string {
	if s.Count() == 1 {
		return "the WAL file " + n.name(s.First())
	}
	return fmt.Sprintf("%d WAL files from %s on", s.Count(), n.name(earliest(s)))
}

// earliest returns the first segment of a set that is not empty, or else its first file.
func earliest(s archiving.Set) archiving.File { return append(s.Segments(), s...).First() }

// marked returns the names of the files that have a mark among the entries of archive_status.
func marked(entries []string, mark string) (names []string) {
	for _, entry := range entries {
		if name, has := strings.CutSuffix(entry, mark); has {
			names = append(names, name)
		}
	}
	return names
}

var backupHistory = regexp.MustCompile(
	`^START WAL LOCATION: (\S+) \(file ([0-9A-F]{8})\w+\)\nSTOP WAL LOCATION: (\S+) `)

// parseBackup reads the file that a primary writes at the end of a base backup, whichever tool has taken that. It
// reports false for the copy that makes a replica, which nobody can restore.
func parseBackup(text string) (b archiving.Backup, is bool) {
	found := backupHistory.FindStringSubmatch(text)
	if found == nil || strings.Contains(text, "\nLABEL: "+data.CopyLabel+"\n") {
		return b, false
	}
	timeline, _ := strconv.ParseUint(found[2], 16, 32) // it has matched
	b.Start = protocol.Position{Timeline: protocol.Epoch(timeline), LSN: wal.LSNOrZero(found[1])}
	b.Stop = wal.LSNOrZero(found[3])
	return b, b.Start.LSN != 0 && b.Stop > b.Start.LSN
}
