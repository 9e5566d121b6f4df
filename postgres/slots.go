package postgres

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// leftSlotsFile lists the slots that this node had when it was last primary.
	leftSlotsFile = "left-slots"
	// defaultSlotLimit is how much WAL the slot of an absent member, or one that was left on a former
	// primary, may keep. The setting aiondb_ha.slot_limit changes it.
	defaultSlotLimit = 2 << 30
	// replicaMargin is how much replayed WAL a replica keeps, for members that are behind it when it is promoted.
	replicaMargin = 64 << 20
	// spareSlots is how many slots the node leaves free, for pg_basebackup and for users.
	spareSlots = 2
)

// slot is a row of pg_replication_slots. PostgreSQL allows only letters, digits and underscores in a name.
type slot struct {
	name                    string
	logical, active         bool
	failover, synced, holds bool         // holds: it keeps VACUUM from removing rows
	restart                 protocol.LSN // 0: it keeps no WAL
}

// slotView is what decides about the slots of a server.
type slotView struct {
	slots   []slot
	free    int
	end     protocol.LSN // flushed by a primary, replayed by a replica
	limit   protocol.LSN
	members map[string]protocol.LSN // the slots that should exist, with how far their nodes are; 0: unknown
	left    []string                // see leftSlotsFile; empty unless another node is primary
	primary bool
	syncs   bool // sync_replication_slots is on
}

// planSlots returns the statements that bring the slots in order, and the warnings about them.
//
// The node advances the slots of members itself. So a failover waits for no slot, and the bound applies to
// these slots only, unlike max_slot_wal_keep_size.
func planSlots(v slotView) (statements, warnings []string) {
	floor := v.end - min(v.end, v.limit)
	drop := func(s slot) { statements = append(statements, "SELECT pg_drop_replication_slot('"+s.name+"')") }
	advance := func(s slot, to protocol.LSN) {
		if s.restart != 0 && to > s.restart {
			statements = append(statements, fmt.Sprintf("SELECT pg_replication_slot_advance('%s', '%s')", s.name,
				wal.FormatLSN(to)))
		}
	}
	missing := maps.Clone(v.members)
	for _, s := range v.slots {
		reached, wanted := v.members[s.name]
		delete(missing, s.name)
		member, left := strings.HasPrefix(s.name, stream.MemberPrefix+"node"), slices.Contains(v.left, s.name) && !s.synced
		switch {
		case v.primary && s.logical && (!s.failover || !v.syncs):
			warnings = append(warnings, fmt.Sprintf("the logical slot %s is lost in a failover: to keep it takes "+
				"PostgreSQL 17 or later, a slot with the option failover, and sync_replication_slots = on", s.name))
		case s.active:
		case member && (!wanted || s.restart == 0 || s.holds && s.restart < floor):
			drop(s)
		case member:
			advance(s, max(reached, floor))
		case left && (s.failover && v.syncs || s.restart != 0 && s.restart < floor):
			drop(s) // the first kind would be in the way of its copy from the primary
		case left:
			warnings = append(warnings, fmt.Sprintf("the slot %s is left from when this node was primary: drop it, or "+
				"the node does when it keeps %d MB of WAL", s.name, v.limit>>20))
		case s.restart != 0 && s.restart < floor:
			warnings = append(warnings, fmt.Sprintf("nobody uses the slot %s, which keeps over %d MB of WAL: start its "+
				"consumer, or drop it", s.name, v.limit>>20))
		}
	}
	for i, name := range slices.Sorted(maps.Keys(missing)) {
		if i >= v.free-spareSlots {
			return statements, append(warnings, "there is no slot to keep WAL for each member: raise max_replication_slots")
		}
		statements = append(statements, "SELECT pg_create_physical_replication_slot('"+name+"', true)")
	}
	return statements, warnings
}

// askSlots fills in what the server knows of a view.
func askSlots(ctx context.Context, chores *session, v *slotView) error {
	synchronized := "failover, synced"
	if chores.server.programs.Major < 17 {
		synchronized = "false, false"
	}
	rows, err := chores.query(ctx, reviewPatience, `SELECT
		CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END,
		current_setting('max_replication_slots'),
		pg_size_bytes(nullif(current_setting('aiondb_ha.slot_limit', true), ''));
		SELECT slot_name, slot_type = 'logical', active, `+synchronized+`, coalesce(xmin, catalog_xmin), restart_lsn
		FROM pg_replication_slots WHERE NOT temporary ORDER BY 1`)
	if err != nil {
		return err
	}
	v.end, v.free, v.limit = wal.LSNOrZero(rows[0][0]), number(rows[0][1])-len(rows[1:]), defaultSlotLimit
	if limit, err := strconv.ParseUint(rows[0][2], 10, 64); err == nil {
		v.limit = protocol.LSN(limit)
	}
	for _, r := range rows[1:] {
		v.slots = append(v.slots, slot{name: r[0], logical: r[1] == "t", active: r[2] == "t", failover: r[3] == "t",
			synced: r[4] == "t", holds: r[5] != "", restart: wal.LSNOrZero(r[6])})
	}
	return nil
}

// tendSlots observes the slots, and carries out planSlots.
func (m *monitor) tendSlots(ctx context.Context, now standing, l launch) ([]string, error) {
	s, chores := m.db.server, m.db.chores
	v := slotView{primary: now.primacy != nil, syncs: l.syncsSlots(), members: map[string]protocol.LSN{}}
	if err := askSlots(ctx, chores, &v); err != nil {
		return nil, err
	}
	reached := func(protocol.NodeID) protocol.LSN { return v.end - min(v.end, replicaMargin) }
	if v.primary {
		all, err := listSenders(ctx, chores, now.quorum)
		if err != nil {
			return nil, err
		}
		reached = all.flushed
	} else if now.target.named() && now.target.Established {
		if err := s.loadLeftSlots(&v); err != nil {
			return nil, err
		}
	}
	for _, id := range now.quorum.Nodes {
		if id != s.cfg.NodeID {
			v.members[stream.MemberName(id)] = reached(id)
		}
	}
	statements, warnings := planSlots(v)
	for _, statement := range statements {
		if m.db.look().primacy != now.primacy {
			break
		}
		if _, err := chores.query(ctx, reviewPatience, statement); err != nil {
			return warnings, err
		}
		if strings.Contains(statement, "pg_drop") {
			m.db.log.Info("dropped a replication slot", "statement", statement)
		}
	}
	return warnings, nil
}

// holdWAL makes the slots of the members before a checkpoint of the primary. A server that has just started lacks them,
// and would remove WAL that replicas still read.
func (db *DB) holdWAL(ctx context.Context) {
	if now, p := db.look(), db.server.postmaster.Current(); now.primacy != nil && p != nil {
		_, _ = db.monitor.tendSlots(ctx, now, p.Launch) // the review reports an error
	}
}

// loadLeftSlots reads the names of left slots, and forgets those that are gone, because they may be used again.
func (s *server) loadLeftSlots(v *slotView) error {
	if err := s.load(leftSlotsFile, &v.left); err != nil || len(v.left) == 0 {
		return err
	}
	v.left = slices.DeleteFunc(v.left, func(name string) bool {
		return !slices.ContainsFunc(v.slots, func(s slot) bool { return s.name == name })
	})
	return s.save(leftSlotsFile, v.left)
}

// noteLeftSlots records the slots of a server that was primary.
func (s *server) noteLeftSlots() error {
	paths, err := files.List(s.dataPath("pg_replslot"), "", "")
	if err != nil {
		return err
	}
	var names []string
	for _, path := range paths {
		if name := filepath.Base(path); !strings.HasPrefix(name, stream.MemberPrefix) {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		return files.Remove(s.path(leftSlotsFile))
	}
	return s.save(leftSlotsFile, names)
}

// removeMemberSlots removes the node's slots from a server that does not run. Without this node, or with
// an older release, they would keep all WAL.
func (s *server) removeMemberSlots() error {
	paths, err := files.List(s.dataPath("pg_replslot"), stream.MemberPrefix+"node", "")
	return errors.Join(err, removeSlots(paths))
}

// physicalSlots returns the directories of the slots in a data directory that are certainly physical.
func physicalSlots(data string) []string {
	const databaseAt = 16 + 64 // in ReplicationSlotOnDisk, after the header and the name
	paths, _ := files.List(filepath.Join(data, "pg_replslot"), "", "")
	return slices.DeleteFunc(paths, func(path string) bool {
		head, err := files.Head(filepath.Join(path, "state"), databaseAt+4)
		return err != nil || binary.NativeEndian.Uint32(head[databaseAt:]) != 0
	})
}

func removeSlots(paths []string) (err error) {
	for _, path := range paths {
		gone := path + ".tmp" // PostgreSQL removes such a directory, and does not start with half a slot
		if failed := files.Rename(path, gone); failed != nil {
			return failed
		}
		err = errors.Join(err, os.RemoveAll(gone))
	}
	return err
}
