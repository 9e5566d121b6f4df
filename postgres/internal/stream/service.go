package stream

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

// ServiceName is the service that primary_conninfo names.
const ServiceName = "aiondb_ha_primary"

// Service is the file of libpq that tells the WAL receiver where to connect. libpq reads it for each connection, so a
// change needs no reload, which a replica in a recovery conflict would put off. It is safe for concurrent use.
type Service struct {
	Path  string
	Owner files.Account
	// Relay has the keywords and values, in turn, that lead to the relay.
	Relay []string

	mu     sync.Mutex
	direct bool  // the file leads to a primary
	stuck  error // why it still does after restore
}

// Write makes the file lead to the relay, unless a move is under way. libpq ignores the services of the server's user
// while it has this file, so they are copied into it.
func (s *Service) Write() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.direct {
		return nil
	}
	text := s.text(s.Relay)
	if written, err := os.ReadFile(s.Path); err == nil && bytes.Equal(written, text) {
		return nil
	}
	s.stuck = s.Owner.WriteFile(s.Path, text)
	return s.stuck
}

// leadTo makes the file lead elsewhere until restore is called.
func (s *Service) leadTo(pairs []string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	// The way back is written first, because the disk may fill up. Nothing is synced: Write precedes each start.
	next := s.Path + ".next"
	err := errors.Join(s.Owner.WriteUnsynced(s.spare(), s.text(s.Relay)), s.Owner.WriteUnsynced(next, s.text(pairs)))
	if err == nil {
		err = os.Rename(next, s.Path)
	}
	s.direct = err == nil
	return err
}

// restore undoes leadTo. After an error, the next Write tries again.
func (s *Service) restore() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.direct {
		s.direct, s.stuck = false, os.Rename(s.spare(), s.Path)
	}
	return s.stuck
}

func (s *Service) spare() string { return s.Path + ".relay" }

// text returns the contents of the file. A value extends to the end of its line, so it needs no quotes.
func (s *Service) text(pairs []string) []byte {
	text := []byte("# Written by aiondb-ha, which replaces any change.\n[" + ServiceName + "]\n")
	for pair := range slices.Chunk(pairs, 2) {
		text = fmt.Appendf(text, "%s=%s\n", pair[0], pair[1])
	}
	own := filepath.Join(s.Owner.Home, ".pg_service.conf")
	if owner, err := files.OwnerOf(own); err == nil && (owner.UID == s.Owner.UID || files.ReadableByAll(own)) {
		services, _ := os.ReadFile(own) // libpq could not read it either
		text = append(append(text, "[aiondb_ha_end]\n"...), services...)
	}
	return text
}
