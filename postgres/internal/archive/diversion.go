package archive

import (
	"regexp"

	"github.com/aiondb/aiondb-ha/internal/plan/archiving"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/protocol"
)

// discarding matches the commands with which operators drop WAL, mostly to free a disk.
var discarding = regexp.MustCompile(`^\s*((/usr)?(/bin/)?true|:|exit 0|cd \.)\s*;?\s*(#.*)?$`)

// diversion is why the success of a primary's archive_command may not mean that the archive has a file.
type diversion struct{ discards, overridden bool }

func (d diversion) any() bool { return d.discards || d.overridden }

// readDiversion compares the command in the server's files with that of the cluster.
func (o *observer) readDiversion() diversion {
	if !o.leads() {
		return diversion{}
	}
	s := o.locator.Server
	all, _ := conf.ReadSettings(s.Data(), func(string) {}) // unreadable files have a finding of their own
	shared, _ := conf.ReadFile(s.DataPath(conf.File), 0, func(string) {})
	all = conf.WithoutComments(all)
	command, wanted := conf.Setting(all, "archive_command"), conf.Setting(shared, "archive_command")
	if command == "" || conf.Setting(all, "archive_library") != "" {
		return diversion{}
	}
	return diversion{discards: discarding.MatchString(command), overridden: wanted != "" && command != wanted}
}

// learnDiversion records that the segments which are complete now may have gone elsewhere.
func (o *observer) learnDiversion(own archiving.Log) {
	end := own.End - own.End%protocol.LSN(own.SegmentSize)
	o.memory.learn(archiving.Record{Diverted: protocol.Position{Timeline: own.Epoch(), LSN: end}})
}

// whyCutOff returns the warning for a backup from which the archive may not lead to the present, or "".
func (o *observer) whyCutOff(last archiving.Backup) string {
	switch {
	case last.Stop == 0:
	case files.Exists(o.locator.Server.Path(archiving.FirstUnfinished)):
		return "the repository has no backup that leads to the present yet: run `aiondb-ha backup`, or wait for it"
	case last.Start.Compare(o.memory.Diverted) < 0:
		return "since the last base backup, archive_command has discarded WAL, or was overridden on the primary, so a " +
			"restore could end there: set it back, and take a base backup"
	}
	return ""
}
