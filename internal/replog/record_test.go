package replog

import (
	"bytes"
	"errors"
	"reflect"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestRecordRoundTrip(t *testing.T) {
	for _, r := range []Record{
		{epoch: 1, lsn: 1, change: []byte{}},
		putRecord(7, 9, "k", "v"),
		putRecord(7, 9, "k", ""),
		{epoch: 1 << 63, lsn: 1<<64 - 1, change: []byte("k")},
		{epoch: 2, lsn: 2, change: make([]byte, MaxChangeBytes)}, // the longest record
	} {
		b := appendRecord([]byte("before"), r)[len("before"):]
		if len(b) != r.size() {
			t.Fatalf("%d bytes, but size returned %d", len(b), r.size())
		}
		got, n, err := decodeRecord(append(b, "behind"...))
		if err != nil || n != len(b) || !reflect.DeepEqual(got, r) {
			t.Fatalf("decode: %+v, %d, %v; want %+v", got, n, err, r)
		}
		if len(b) > 200 {
			continue
		}
		for i := range b {
			if _, _, err := decodeRecord(b[:i]); !errors.Is(err, errShortRecord) {
				t.Fatalf("cut at %d: %v", i, err)
			}
			b[i] ^= 0x10
			if _, _, err := decodeRecord(b); err == nil {
				t.Fatalf("flipped bit in byte %d goes unnoticed", i)
			}
			b[i] ^= 0x10
		}
	}
}

func TestRecordRefusesNonsense(t *testing.T) {
	for name, r := range map[string]Record{
		"epoch 0":     putRecord(0, 1, "k", ""),
		"lsn 0":       putRecord(1, 0, "k", ""),
		"long change": {epoch: 1, lsn: 1, change: make([]byte, MaxChangeBytes+1)},
	} {
		if _, _, err := decodeRecord(appendRecord(nil, r)); !errors.Is(err, errBadRecord) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func FuzzRecord(f *testing.F) {
	f.Add(appendRecord(nil, Record{epoch: 1, lsn: 1}))
	f.Add(appendRecord(nil, putRecord(3, 5, "k", "v")))
	f.Fuzz(func(t *testing.T, b []byte) {
		r, n, err := decodeRecord(b)
		if err != nil {
			return
		}
		if again := appendRecord(nil, r); !bytes.Equal(again, b[:n]) {
			t.Fatalf("%x decodes to %+v, which encodes to %x", b[:n], r, again)
		}
	})
}

func FuzzFrames(f *testing.F) {
	body := func(b []byte) []byte { return b[frameHeader:] }
	f.Add(body(appendHello(nil, hello{node: 2, epoch: 3, position: protocol.Position{Timeline: 1, LSN: 7}})))
	f.Add(body(appendWelcome(nil, welcome{epoch: 3, reason: "no"})))
	f.Add(body(appendAck(nil, ack{epoch: 3, flushed: 9, stamp: 1})))
	f.Add(body(appendBatch(nil, batch{epoch: 3, commit: 8, echo: 1, records: []Record{putRecord(3, 9, "k", "")}})))
	f.Fuzz(func(t *testing.T, p []byte) {
		if h, err := parseHello(p); err == nil && !bytes.Equal(body(appendHello(nil, h)), p) {
			t.Fatal("hello")
		}
		if w, err := parseWelcome(p); err == nil && !bytes.Equal(body(appendWelcome(nil, w)), p) {
			t.Fatal("welcome")
		}
		if a, err := parseAck(p); err == nil && !bytes.Equal(body(appendAck(nil, a)), p) {
			t.Fatal("ack")
		}
		if size, data, err := parseCopy(p); err == nil && !bytes.Equal(body(appendCopy(nil, size, data)), p) {
			t.Fatal("copy")
		}
		if m, err := parseBatch(p); err == nil {
			if !bytes.Equal(body(appendBatch(nil, m)), p) {
				t.Fatal("batch")
			}
		}
	})
}
