package testkit

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"reflect"
	"testing"

	"github.com/hashicorp/raft"
)

// logLine is a line of the log for a program that has only a JSON library.
type logLine struct {
	Index, Term *uint64
	Command     json.RawMessage
	Encoding    string
	Type        string
}

// payload decodes the payload of a command as described in DESIGN.md.
func (l *logLine) payload(t *testing.T) []byte {
	t.Helper()
	if l.Encoding == "" {
		return l.Command
	}
	var text *string
	if err := json.Unmarshal(l.Command, &text); err != nil {
		t.Fatalf("%.200s: %v", l.Command, err)
	}
	switch {
	case l.Encoding == "nil" && text == nil:
		return nil
	case l.Encoding == "text" && text != nil:
		return []byte(*text)
	case l.Encoding == "base64" && text != nil:
		data, err := base64.StdEncoding.DecodeString(*text)
		if err != nil {
			t.Fatal(err)
		}
		return data
	}
	t.Fatalf("command %.200s, encoding %q", l.Command, l.Encoding)
	return nil
}

// CheckLine decodes a line with encoding/json and compares it with its entry. A
// command must show its payload; for the AionDB crate, all other entries must be a
// Noop.
func CheckLine(t *testing.T, line []byte, l *raft.Log) {
	t.Helper()
	var got logLine
	if err := json.Unmarshal(line, &got); err != nil || got.Index == nil || got.Term == nil {
		t.Fatalf("%v: %.200q", err, line)
	}
	if *got.Index != l.Index || *got.Term != l.Term {
		t.Errorf("index %d, term %d, want %d, %d", *got.Index, *got.Term, l.Index, l.Term)
	}
	if l.Type != raft.LogCommand {
		if string(got.Command) != `"Noop"` || got.Type == "" || got.Encoding != "" {
			t.Errorf("an entry of type %v is written as %.200s", l.Type, line)
		}
		return
	}
	data := got.payload(t)
	same := bytes.Equal(data, l.Data)
	if !same && got.Encoding == "" { // a long run of spaces contains an escape
		var a, b any
		same = json.Unmarshal(data, &a) == nil && json.Unmarshal(l.Data, &b) == nil && reflect.DeepEqual(a, b)
	}
	if !same || (data == nil) != (l.Data == nil) || got.Type != "" {
		t.Errorf("the payload %.200q is written as %.200s", l.Data, line)
	}
}
