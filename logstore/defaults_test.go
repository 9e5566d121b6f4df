package logstore_test

import (
	"context"
	"errors"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/aiondb/aiondb-ha/logstore"
)

func TestZeroValuesWork(t *testing.T) {
	if err := errors.Join(new(logstore.Memory).Set([]byte("k"), nil), new(logstore.Memory).SetVote(1, nil)); err != nil {
		t.Error(err)
	}
	if _, err := new(logstore.Registry).Parse("path"); !errors.Is(err, logstore.ErrUnknownKind) {
		t.Errorf("an empty registry: %v", err)
	}
	if last, err := logstore.Shadow(filled(t, 1, 3), logstore.NewMemory(), nil).LastIndex(); last != 3 || err != nil {
		t.Errorf("a mismatch without a report function: %d, %v", last, err)
	}
}

func TestRefusedCopyWritesNothing(t *testing.T) {
	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for want, ctx := range map[error]context.Context{context.Canceled: canceled, logstore.ErrDiffers: t.Context()} {
		dst := logstore.NewMemory()
		if err := dst.SetUint64([]byte(logstore.KeyCurrentTerm), 256); err != nil {
			t.Fatal(err)
		}
		_, err := logstore.Copy(ctx, dst, filled(t, 1, 3), logstore.CopyOptions{})
		if last, _ := dst.LastIndex(); !errors.Is(err, want) || last != 0 {
			t.Errorf("%d entries and %v, want none and %v", last, err, want)
		}
	}
}

type withoutEntries struct{ logstore.Source }

func (withoutEntries) GetLog(uint64, *raft.Log) error { return raft.ErrLogNotFound }

func TestGapInTheCopyIsNotBlamedOnTheSource(t *testing.T) {
	src := filled(t, 1, 3)
	_, err := logstore.Compare(t.Context(), withoutEntries{src}, src, logstore.CopyOptions{})
	if !errors.Is(err, logstore.ErrDiffers) || errors.Is(err, logstore.ErrHole) {
		t.Fatal(err)
	}
}
