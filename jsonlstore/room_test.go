package jsonlstore

import (
	"bytes"
	"os"
	"runtime"
	"testing"
	"time"
)

func TestNoRoomIsWrittenToAnOverwrittenLog(t *testing.T) {
	e := newEditedStore(t, partBytes)
	text := bytes.Repeat([]byte("the text of an editor\n"), 1000)
	e.must(e.beginWrite())
	e.must(os.WriteFile(e.path(LogFile), text, 0))
	e.ahead.piece = roomPieceBytes
	e.endWrite()
	e.growRoom()
	if !bytes.Equal(e.text(LogFile), text) {
		t.Error("the store writes to the file")
	}
}

func TestABusyWriterDoesNotOvertakeAnother(t *testing.T) {
	s := openOnDisk(t, t.TempDir())
	defer s.Close()
	s.mu.Lock()
	s.live.patrol.Stop()
	served := false
	go func() {
		if s.beginWrite() == nil {
			served = true
			s.endWrite()
		}
	}()
	for began := time.Now(); time.Since(began) < 20*time.Second && s.turn.TryLock(); runtime.Gosched() {
		s.turn.Unlock()
	}
	s.mu.Unlock()
	if err := s.beginWrite(); err != nil {
		t.Fatal(err)
	}
	defer s.endWrite()
	if !served {
		t.Error("the waiting write comes second")
	}
}
