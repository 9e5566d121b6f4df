package process

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// The files of a node in its Home, and those of PostgreSQL in DataDir.
const (
	DataDir     = "data"
	RelayDir    = "r" // short, because the path of a socket is limited
	LogFile     = "postgresql.log"
	PassFile    = "password"
	QuorumFile  = "quorum"
	ServiceFile = "service" // in RelayDir; it tells the WAL receiver where to connect

	StandbyFile, LabelFile = "standby.signal", "backup_label"
)

const (
	// OwnPrefix begins the node's directories where an operator may have others.
	OwnPrefix = "aiondb-ha."
	// RelayPort is part of the name of the relay's socket. No port is used.
	RelayPort = 1
	// AdminRole is the superuser. Replicas use ReplicationRole, also to copy or rewind their data.
	AdminRole, ReplicationRole = "postgres", "aiondb_ha"
)

// Home is the directory of a node's server, and what is installed to run that server. It is safe for concurrent use.
type Home struct {
	Node                        protocol.NodeID
	Dir                         string
	Bin, User, Guard, LeaseFile string // as in postgres.Config
	Log                         hclog.Logger
	Installed                   atomic.Pointer[Programs] // what Inspect has last found
	Distances                   stream.Distances         // of the other nodes

	trials guardTrials

	mu      sync.Mutex
	control string            // the pg_control that was last read
	fields  map[string]string // of control
}

// Inspect reads what is installed now, because packages and users change under a running node.
func (h *Home) Inspect() (Programs, error) {
	in, err := Find(BinOf(h.Dir, h.Bin))
	if err != nil {
		return in, fmt.Errorf("%w: %w", ErrNotInstalled, err)
	}
	in.Guard = h.Guard // a start replaces it by the InstalledGuard
	in.Account, err = files.FindAccount(h.User, DefaultUser)
	switch before := h.Account(); {
	case before.Name == "": // the first time
	case err != nil: // a directory service that is down must not keep the server from starting
		h.Log.Warn("cannot look up the user of PostgreSQL, so it keeps its former groups", "error", err)
		in.Account, err = before, nil
	case in.Account.UID != before.UID:
		err = fmt.Errorf("the ID of user %s has changed from %d to %d: give that user the files in %s, and restart this "+
			"node", before.Name, before.UID, in.Account.UID, h.Dir)
	}
	if err == nil {
		h.Installed.Store(&in)
	}
	return in, err
}

func (h *Home) Programs() Programs { return *cmp.Or(h.Installed.Load(), &Programs{}) }

func (h *Home) Account() files.Account { return h.Programs().Account }

func (h *Home) Data() string { return h.Path(DataDir) }

func (h *Home) DataPath(name string) string { return filepath.Join(h.Dir, DataDir, name) }

// HasData reports whether there is a database.
func (h *Home) HasData() bool { return files.Exists(h.DataPath("PG_VERSION")) }

// WAL returns pg_wal for work on its history files. Segments need wal.Open.
func (h *Home) WAL() wal.Dir { return wal.Dir{Path: h.DataPath("pg_wal"), Owner: h.Account()} }

func (h *Home) Path(name string) string { return filepath.Join(h.Dir, name) }

// Make creates the directories and the password file of a server.
func (h *Home) Make(password protocol.Secret) error {
	owner := h.Account()
	if err := owner.CheckParents(h.Dir); err != nil {
		return err
	}
	// The sockets in RelayDir lead to the primary without a password. A volume manager may have opened the directory.
	err := cmp.Or(owner.MakeDir(h.Dir), CloseToGroup(h), owner.KeepPrivate(h.Path(RelayDir)))
	if err == nil && h.Guard != "" { // the server must be able to read it
		err = owner.Own(h.LeaseFile)
	}
	if err != nil || files.Exists(h.Path(PassFile)) {
		return err
	}
	return errors.Join(SavePassword(h, password), durable.Sync(filepath.Dir(h.Dir)))
}

// SavePassword replaces PassFile, from which libpq takes the password of ReplicationRole.
func SavePassword(h *Home, password protocol.Secret) error {
	return h.Account().WriteFile(h.Path(PassFile), fmt.Appendf(nil, "*:*:*:%s:%s\n", ReplicationRole, password.Bytes()))
}

// Password returns the password in PassFile.
func Password(h *Home) (protocol.Secret, error) {
	text, err := os.ReadFile(h.Path(PassFile))
	if err != nil {
		return protocol.Secret{}, err
	}
	_, password, _ := strings.Cut(strings.TrimSpace(string(text)), ":"+ReplicationRole+":")
	if password == "" {
		return protocol.Secret{}, fmt.Errorf("%s has no password for %s", h.Path(PassFile), ReplicationRole)
	}
	return protocol.NewSecret(password), nil
}

// CheckVersion rejects a data directory that the programs cannot run.
func (h *Home) CheckVersion(dir string) error {
	has, err := os.ReadFile(filepath.Join(dir, "PG_VERSION"))
	if err != nil {
		return fmt.Errorf("this is no data directory of PostgreSQL: %w", err)
	}
	if data := strings.TrimSpace(string(has)); data != strconv.Itoa(h.Programs().Major) {
		advice := "name those of the same version with --pg-bin"
		if BinOf(h.Dir, h.Bin) != h.Bin { // a recovery can take an upgrade back
			advice += ", and remove " + h.Path(UpgradedFile) + ", which overrules that setting"
		}
		return fmt.Errorf("the data has version %s, and the programs in %s have version %d: %s. `aiondb-ha postgres "+
			"upgrade` takes a running cluster to a later version", data, h.Programs().Bin, h.Programs().Major, advice)
	}
	return nil
}

// Load reads a JSON file of the node. If there is none, value stays as it is.
func (h *Home) Load(name string, value any) error {
	text, err := os.ReadFile(h.Path(name))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(text, value)
	}
	if err != nil {
		return fmt.Errorf("read %s: %w", h.Path(name), err)
	}
	return nil
}

// Save replaces a JSON file of the node durably, unless it has that value.
func (h *Home) Save(name string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	if saved, err := os.ReadFile(h.Path(name)); err == nil && bytes.Equal(saved, text) {
		return nil
	}
	return h.Account().WriteFile(h.Path(name), text)
}

// Number parses what PostgreSQL has printed. NULL is 0.
func Number(text string) int {
	n, _ := strconv.Atoi(text)
	return n
}

// Control returns the fields of pg_control in a data directory by name. It runs a program only if the file has changed.
func (h *Home) Control(ctx context.Context, dir string) (map[string]string, error) {
	raw, err := os.ReadFile(wal.ControlPath(dir))
	if err != nil {
		return nil, err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.fields == nil || h.control != string(raw) {
		out, err := h.Programs().Run(ctx, "pg_controldata", dir)
		if err != nil {
			return nil, err
		}
		h.control, h.fields = string(raw), map[string]string{}
		for line := range strings.Lines(out) {
			name, value, _ := strings.Cut(line, ":")
			h.fields[name] = strings.TrimSpace(value)
		}
	}
	return h.fields, nil
}
