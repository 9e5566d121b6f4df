package jsonlstore_test

import (
	"bytes"
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/jsonlstore"
)

// A store is both the LogStore and the StableStore of raft.NewRaft.
func Example() {
	dir, err := os.MkdirTemp("", "jsonlstore")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)

	store, err := jsonlstore.Open(filepath.Join(dir, "node-1"))
	if err != nil {
		log.Fatal(err)
	}
	err = store.StoreLogs([]*raft.Log{
		{Index: 1, Term: 1, Data: []byte(`{"RemoveNode":{"node_id":3}}`)},
		{Index: 2, Term: 1, Data: []byte("anything at all")},
	})
	if err != nil {
		log.Fatal(err)
	}
	if err := store.Close(); err != nil {
		log.Fatal(err)
	}

	text, err := os.ReadFile(filepath.Join(dir, "node-1", jsonlstore.LogFile))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s", text)
	// Output:
	// {"index":1,"term":1,"command":{"RemoveNode":{"node_id":3}},"crc":"896ec70c"}
	// {"index":2,"term":1,"command":"anything at all","encoding":"text","batch":1,"crc":"1a6f63ea"}
}

// Verify checks a directory without opening it, for example next to a running node,
// or when a node refuses to start.
func ExampleVerify() {
	dir, err := os.MkdirTemp("", "jsonlstore")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	store, err := jsonlstore.Open(dir)
	if err != nil {
		log.Fatal(err)
	}
	for i := range uint64(3) {
		if err := store.StoreLog(&raft.Log{Index: 7 + i, Term: 2, Data: []byte(`{"seats":12}`)}); err != nil {
			log.Fatal(err)
		}
	}
	if err := store.Close(); err != nil {
		log.Fatal(err)
	}
	path := filepath.Join(dir, jsonlstore.LogFile)
	text, err := os.ReadFile(path)
	if err != nil {
		log.Fatal(err)
	}
	text = bytes.Replace(text, []byte("12"), []byte("13"), 1) // one bit
	if err := os.WriteFile(path, text, 0o600); err != nil {
		log.Fatal(err)
	}

	report, err := jsonlstore.Verify(dir)
	if err != nil {
		log.Fatal(err)
	}
	for _, d := range report.Damage {
		fmt.Printf("line %d, byte offset %d, index %d: %s\n", d.Line, d.Offset, d.Index, d.Reason)
	}
	// Output:
	// line 1, byte offset 0, index 7: the checksum does not match the line
}

// Follow the log of a running node.
func ExampleTail() {
	dir, err := os.MkdirTemp("", "tail")
	if err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(dir)
	s, err := jsonlstore.Open(dir)
	if err != nil {
		log.Fatal(err)
	}
	defer s.Close()
	if err := s.StoreLogs([]*raft.Log{{Index: 1, Term: 1}, {Index: 2, Term: 1}, {Index: 3, Term: 1}}); err != nil {
		log.Fatal(err)
	}
	for e, err := range jsonlstore.Tail(context.Background(), dir, jsonlstore.TailOptions{Last: 2}) {
		if err != nil {
			log.Fatal(err)
		}
		if e.Kind == jsonlstore.TailEntry {
			fmt.Println(e.Entry.Index, e.Entry.Type)
		}
	}
	// Output:
	// 2 LogCommand
	// 3 LogCommand
}
