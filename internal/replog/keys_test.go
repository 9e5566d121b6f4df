package replog

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/protocol"
)

// keys is the Machine of the tests. A change is ["key","value"], or ["key"] for a deletion.
type keys struct {
	path     string
	full     atomic.Bool // the disk
	imported func(*Copy) // may be nil

	mu sync.Mutex
	keysState
}

type keysState struct {
	Entries map[string]entry
	Lineage protocol.Lineage
}

type entry struct {
	Value []byte
	Epoch protocol.Epoch
	LSN   protocol.LSN
}

var ErrNotFound = errors.New("no such key")

func changeOf(fields ...string) []byte {
	text, _ := json.Marshal(fields)
	return text
}

func (k *keys) Load(Reader) (protocol.Lineage, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.keysState = keysState{Entries: map[string]entry{}}
	if err := durable.ReadJSON(k.path, &k.keysState); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	return slices.Clone(k.Lineage), nil
}

func (k *keys) Check(change []byte) error { return json.Unmarshal(change, new([]string)) }

func (k *keys) Apply(records []Record) error {
	if k.full.Load() {
		return syscall.ENOSPC
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, r := range records {
		if err := r.follows(Last(k.Lineage)); err != nil {
			return err
		}
		var fields []string
		json.Unmarshal(r.change, &fields)
		switch len(fields) {
		case 1:
			delete(k.Entries, fields[0])
		case 2:
			k.Entries[fields[0]] = entry{[]byte(fields[1]), r.epoch, r.lsn}
		}
		k.Lineage = Extend(k.Lineage, r.Position())
	}
	return nil
}

func (k *keys) Save() (protocol.LSN, int64, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return Last(k.Lineage).LSN, 0, durable.ReplaceJSON(k.path, k.keysState)
}

func (k *keys) Export() (io.ReadCloser, int64, error) {
	text, err := os.ReadFile(k.path)
	return io.NopCloser(bytes.NewReader(text)), int64(len(text)), err
}

func (k *keys) Import(r io.Reader) (Copy, error) {
	var state keysState
	err := json.NewDecoder(r).Decode(&state)
	c := Copy{Lineage: slices.Clone(state.Lineage), Drop: func() {}, Install: func() error {
		k.mu.Lock()
		defer k.mu.Unlock()
		k.keysState = state
		return durable.ReplaceJSON(k.path, state)
	}}
	if k.imported != nil {
		k.imported(&c)
	}
	return c, err
}

func (db *DB) lookUp(key string) (entry, error) {
	k := db.cfg.Machine.(*keys)
	k.mu.Lock()
	defer k.mu.Unlock()
	if e, ok := k.Entries[key]; ok {
		return e, nil
	}
	return entry{}, ErrNotFound
}

func (db *DB) Put(ctx context.Context, key string, value []byte) (Ack, error) {
	ack, _, err := db.Append(ctx, changeOf(key, string(value)))
	return ack, err
}

func (db *DB) Delete(ctx context.Context, key string) (Ack, error) {
	ack, _, err := db.Append(ctx, changeOf(key))
	return ack, err
}

func (db *DB) Get(ctx context.Context, key string) (e entry, err error) {
	var missing error
	_, err = db.Current(ctx, func() error { e, missing = db.lookUp(key); return nil })
	return e, cmp.Or(err, missing)
}

func (db *DB) GetStale(key string) (entry, time.Duration, error) {
	age, err := db.Age()
	e, missing := db.lookUp(key)
	return e, age, cmp.Or(err, missing)
}
