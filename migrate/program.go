package migrate

import (
	"os"
	"path/filepath"
)

// Program describes the data directory of a known program and the Raft log in it.
type Program struct {
	Name string // official spelling
	Log  Location

	// Offline explains what can be done with the log while the program is stopped,
	// and what changes the program needs to use another store.
	Offline string
}

// layout describes the data directory of a program.
type layout struct {
	name    string
	offline string
	// signs lists the files that identify the directory: one path of each group
	// must exist.
	signs [][]string
	// bolt and wal are the possible paths of its log: a bolt file, and a directory
	// of raft-wal.
	bolt, wal string
}

const stopped = "While it is stopped, its log can be migrated to jsonlstore, to read it with grep and jq, and back. "

func rqliteFiles() []string { return []string{"rsnapshots", "wsnapshots", "db.sqlite"} }

func layouts() []layout {
	return []layout{
		{
			name: "Vault", bolt: "raft/raft.db", wal: "raft/wal",
			signs: [][]string{{"vault.db"}, {"raft"}},
			offline: stopped +
				"Its binary opens raft-boltdb and raft-wal (raft_wal = true in its storage stanza) and no other store: " +
				"to use jsonlstore, change its source code in physical/raft. " +
				"The stored data is in vault.db, which is not part of the log.",
		},
		{
			name: "Nomad", bolt: "server/raft/raft.db", wal: "server/raft/wal",
			signs: [][]string{{"server"}, {"server/raft"}},
			offline: stopped +
				"Its binary opens raft-boltdb and raft-wal (raft_logstore in its server block) and no other store: " +
				"to use jsonlstore, change its source code in nomad/server.go.",
		},
		{
			name: "Consul", bolt: "raft/raft.db", wal: "raft/wal",
			signs: [][]string{{"raft"}, {"serf", "node-id", "checkpoint-signature"}},
			offline: stopped +
				"Its binary opens raft-boltdb and raft-wal (raft_logstore in its configuration) and no other store: " +
				"to use jsonlstore, change its source code in agent/consul/server.go.",
		},
		{
			name: "rqlite", bolt: "raft.db",
			signs: [][]string{{"raft.db"}, rqliteFiles()},
			offline: stopped +
				"Its binary opens raft-boltdb and no other store: to use jsonlstore, change its source code in store/store.go. " +
				"Its entries are protobuf messages. Large requests in them are compressed and cannot be read.",
		},
	}
}

// DetectProgram identifies the program that dir belongs to, by the names of the
// files in it. It returns false for an unknown program.
func DetectProgram(dir string) (Program, bool) {
	for _, l := range layouts() { // the most specific first
		if !l.is(dir) {
			continue
		}
		if path := filepath.Join(dir, l.wal); l.wal != "" && WAL().Matches(path) {
			return Program{l.name, Location{Kind: WAL(), Path: path}, l.offline}, true
		}
		if path := filepath.Join(dir, l.bolt); isFile(path) {
			return Program{l.name, Location{Kind: BoltDB(), Path: path}, l.offline}, true
		}
	}
	return Program{}, false
}

func (l *layout) is(dir string) bool {
	for _, alternatives := range l.signs {
		some := false
		for _, name := range alternatives {
			_, err := os.Stat(filepath.Join(dir, name))
			some = some || err == nil
		}
		if !some {
			return false
		}
	}
	return true
}
