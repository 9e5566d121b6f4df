package postgres

import (
	"context"
	"errors"
	"os"
	"strconv"
	"strings"
	"sync"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

// limitsFile has, for each limit, the highest value that this node's configuration has had while the
// cluster used as much. It tells a limit that was lowered here from one that was raised elsewhere.
const limitsFile = "limits"

// limits are the settings that must be as high on a replica as on its primary, with their names in the
// output of pg_controldata.
var limits = []struct{ name, field string }{
	{"max_connections", "max_connections setting"},
	{"max_worker_processes", "max_worker_processes setting"},
	{"max_wal_senders", "max_wal_senders setting"},
	{"max_prepared_transactions", "max_prepared_xacts setting"},
	{"max_locks_per_transaction", "max_locks_per_xact setting"},
}

// launch describes one start of the server.
type launch struct {
	quorum     protocol.WriteQuorum
	primary    bool     // it continues its own timeline
	lowering   bool     // it is about to be promoted, and uses limits that were lowered
	keepsSlots bool     // it is about to be promoted, and has just run as a replica
	undelayed  bool     // it ignores recovery_min_apply_delay
	catchUp    *catchUp // not nil: the data is a restored backup

	// Filled in by start:
	names      stream.Names // of the senders that it counts
	values     conf.Values  // of the cluster, in its files
	configured map[string]string
	limits     map[string]int // in effect
	lowerable  bool           // some are higher than the operator wants
}

// start starts the server, and does not wait until it accepts connections.
func (s *server) start(ctx context.Context, l launch) (err error) {
	if err := s.postmaster.StopLeftover(); err != nil {
		return err
	}
	l.names = stream.NewNames(s.cfg.Listener != nil)
	s.configurer.choose(ctx, len(l.quorum.Nodes))
	l.values = s.configurer.forStart()
	if _, err := s.configurer.write(l.values, !l.primary); err != nil {
		s.cfg.Logger.Warn("cannot write the cluster's settings", "error", err)
	}
	if l.configured, err = s.configured(ctx); err != nil {
		return err
	}
	if err := s.chooseLimits(ctx, &l); err != nil {
		return err
	}
	s.access.Lock()
	_, err = s.mapUser()
	s.access.Unlock()
	if err != nil {
		s.cfg.Logger.Warn("cannot add the user of this node to pg_ident.conf", "error", err)
	}
	if !l.primary {
		if err := s.prepareReplica(l); err != nil {
			return err
		}
	}
	if err := errors.Join(s.account.KeepPrivate(s.path(relayDir)), s.service.Write()); err != nil {
		return err
	}
	return s.postmaster.Spawn(s.programs, append(ownFiles(s.path(dataDir)), options(s.parameters(l))...),
		[]string{"PGSERVICEFILE=" + s.service.Path}, l)
}

// prepareReplica makes the next start one of a replica.
func (s *server) prepareReplica(l launch) error {
	if !files.Exists(s.dataPath(standbyFile)) {
		if err := errors.Join(s.noteLeftSlots(), s.withhold()); err != nil {
			return err
		}
		if err := s.account.WriteFile(s.dataPath(standbyFile), nil); err != nil {
			return err
		}
	}
	if !l.keepsSlots {
		if err := s.removeMemberSlots(); err != nil {
			return err
		}
	}
	return errors.Join(files.Remove(s.dataPath("recovery.signal")), s.wal().DropReserved(),
		s.save(signalFile, s.signalTime()))
}

// chooseLimits raises the limits of a replica to those of its last primary. With less, PostgreSQL stops
// the replay and refuses a promotion, unless hot_standby is off.
func (s *server) chooseLimits(ctx context.Context, l *launch) error {
	fields, err := s.control(ctx, s.path(dataDir))
	if err != nil {
		return err
	}
	had := map[string]int{}
	if err := s.load(limitsFile, &had); err != nil {
		return err
	}
	l.limits = map[string]int{}
	for _, limit := range limits {
		wanted, needed := number(l.configured[limit.name]), number(fields[limit.field])
		lowered := wanted < needed && wanted < had[limit.name]
		l.limits[limit.name] = max(wanted, needed)
		switch {
		case !lowered:
			had[limit.name] = wanted
		case l.lowering || l.primary:
			l.limits[limit.name] = wanted
		default:
			l.lowerable = true
		}
	}
	return s.save(limitsFile, had)
}

// limited reports whether the replay has met a primary with higher limits than the server has.
func (s *server) limited(ctx context.Context, l launch) bool {
	fields, _ := s.control(ctx, s.path(dataDir)) // after an error, the next look decides
	for _, limit := range limits {
		if number(fields[limit.field]) > l.limits[limit.name] {
			return true
		}
	}
	return false
}

// number parses what PostgreSQL has printed. NULL is 0.
func number(text string) int {
	n, _ := strconv.Atoi(text)
	return n
}

// memo keeps the output of a program for as long as its input is the same.
type memo struct {
	mu     sync.Mutex
	input  string
	output map[string]string
}

func (m *memo) get(input string, run func() (map[string]string, error)) (map[string]string, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.output == nil || m.input != input {
		output, err := run()
		if err != nil {
			return nil, err
		}
		m.input, m.output = input, output
	}
	return m.output, nil
}

// control returns the fields of pg_control in a data directory by name.
func (s *server) control(ctx context.Context, dir string) (map[string]string, error) {
	raw, err := os.ReadFile(wal.ControlPath(dir))
	if err != nil {
		return nil, err
	}
	return s.controls.get(string(raw), func() (map[string]string, error) {
		out, err := s.programs.Run(ctx, "pg_controldata", dir)
		fields := map[string]string{}
		for line := range strings.Lines(out) {
			name, value, _ := strings.Cut(line, ":")
			fields[name] = strings.TrimSpace(value)
		}
		return fields, err
	})
}

// counts reports whether a server was started with a write quorum. That is on the command line, where no
// client and no configuration file can change it, so a new one takes a restart.
func (l launch) counts(q protocol.WriteQuorum) bool {
	return l.names.Synchronous(l.quorum) == l.names.Synchronous(q)
}
