package stream

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"syscall"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

// ServiceName is the service that primary_conninfo names.
const ServiceName = "aiondb_ha_primary"

// endOfService separates that service from those of the server's user.
const endOfService = "[aiondb_ha_end]\n"

// Service is the file of libpq that tells the WAL receiver where to connect. libpq reads it for each connection, so a
// change needs no reload, which a replica in a recovery conflict would put off. It is safe for concurrent use.
type Service struct {
	Path  string
	Owner files.Account
	// Relay has the keywords and values, in turn, that lead to the relay.
	Relay []string

	mu     sync.Mutex
	direct bool // a move has made the file lead to a primary
}

// Write makes the file lead to the relay, unless a move is under way. libpq ignores the services of the server's user
// while it has this file, so they are copied into it.
func (s *Service) Write() error {
	text := s.text(s.Relay)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.direct {
		return nil
	}
	if written, err := os.ReadFile(s.Path); err == nil && bytes.Equal(written, text) && s.Owner.CanRead(s.Path) {
		return nil
	}
	return s.Owner.WriteFile(s.Path, text)
}

// secure returns nil if the file leads to the relay or nowhere, or if a move has changed it. It does not trust that
// nobody else has.
func (s *Service) secure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	written, err := os.ReadFile(s.Path)
	if own, _, _ := bytes.Cut(written, []byte(endOfService)); s.direct || bytes.Equal(own, section(s.Relay)) ||
		errors.Is(err, os.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return nil
	}
	if s.Owner.WriteFile(s.Path, s.text(s.Relay)) == nil {
		return nil
	}
	if err := os.Remove(s.Path); err != nil { // that works on a full disk
		return fmt.Errorf("the file that leads the WAL receiver to its node may lead to a primary: %w", err)
	}
	return nil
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

// restore undoes leadTo, and returns like secure.
func (s *Service) restore() error {
	s.mu.Lock()
	if s.direct {
		s.direct = false
		_ = os.Rename(s.spare(), s.Path) // secure looks at the result
	}
	s.mu.Unlock()
	return s.secure()
}

func (s *Service) spare() string { return s.Path + ".relay" }

// section returns the beginning of the file, which is all that libpq reads for the WAL receiver. A value extends to the
// end of its line, so it needs no quotes.
func section(pairs []string) []byte {
	text := []byte("# Written by aiondb-ha, which replaces any change.\n[" + ServiceName + "]\n")
	for pair := range slices.Chunk(pairs, 2) {
		text = fmt.Appendf(text, "%s=%s\n", pair[0], pair[1])
	}
	return text
}

// text returns the contents of the file.
func (s *Service) text(pairs []string) []byte {
	text := section(pairs)
	own := filepath.Join(s.Owner.Home, ".pg_service.conf")
	if owner, err := files.OwnerOf(own); err == nil && (owner.UID == s.Owner.UID || files.ReadableByAll(own)) {
		services, _ := os.ReadFile(own) // libpq could not read it either
		text = append(append(text, endOfService...), services...)
	}
	return text
}
