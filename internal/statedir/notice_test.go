package statedir

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore"
)

func TestDamagedDirectoryKnowsItsPeers(t *testing.T) {
	dir := t.TempDir()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	at := func(addr raft.ServerAddress) raft.Configuration {
		return raft.Configuration{Servers: []raft.Server{{ID: "2", Address: addr}}}
	}
	log, err := jsonlstore.Open(dir)
	must(err)
	must(errors.Join(log.StoreLog(&raft.Log{Index: 1, Term: 1, Data: []byte("password")}),
		log.StoreLog(&raft.Log{Index: 2, Term: 1, Type: raft.LogConfiguration, Data: raft.EncodeConfiguration(at("log"))}),
		log.StoreLog(&raft.Log{Index: 3, Term: 1, Type: raft.LogConfiguration, Data: []byte("malformed")}), log.Close()))
	path := filepath.Join(dir, "raft_log.jsonl")
	text, err := os.ReadFile(path)
	must(errors.Join(err, os.WriteFile(path, bytes.Replace(text, []byte("password"), []byte("passwort"), 1), 0o600)))
	if _, err = jsonlstore.Open(dir); err == nil {
		t.Fatal("the log is not damaged")
	}
	if n := NoticeOf(1, err); !n.Damaged || n.Cause != path+", line 1" || LastMembers(dir)[2] != "log" {
		t.Errorf("the notice %+v goes to %v", n, LastMembers(dir))
	}

	store, err := raft.NewFileSnapshotStore(dir, 1, t.Output())
	must(err)
	_, wire := raft.NewInmemTransport("")
	sink, err := store.Create(raft.SnapshotVersionMax, 9, 1, at("snapshot"), 8, wire)
	must(err)
	if must(sink.Close()); LastMembers(dir)[2] != "snapshot" {
		t.Errorf("after a snapshot, the notice goes to %v", LastMembers(dir))
	}
}
