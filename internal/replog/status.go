package replog

import (
	"cmp"
	"errors"
	"slices"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Status is the state of a DB.
type Status struct {
	NodeID   protocol.NodeID   `json:"node_id"`
	Role     protocol.NodeRole `json:"role"`
	Epoch    protocol.Epoch    `json:"epoch"` // of this primary, or of the one that is followed; 0 for neither
	Fence    protocol.Epoch    `json:"fence"`
	Position protocol.Position `json:"position"`

	CommitLSN  protocol.LSN `json:"commit_lsn"`  // highest LSN known to be committed
	AppliedLSN protocol.LSN `json:"applied_lsn"` // of the last record that is visible to reads
	LogBytes   int64        `json:"log_bytes"`
	AgeMS      int64        `json:"age_ms"` // maximum age of the data that reads return; -1 if unknown
	Held       bool         `json:"held"`   // StopWrites is in force

	Primary        protocol.NodeID `json:"primary"`         // 0 if unknown
	PrimaryAddress string          `json:"primary_address"` // only on replicas
	Connected      bool            `json:"connected"`       // a replica has a connection to its primary
	Replicas       []ReplicaStatus `json:"replicas"`        // only on a primary, by node ID

	Blocked string `json:"blocked,omitempty"` // why a replica does not follow the primary
	Failed  string `json:"failed,omitempty"`  // why the DB has stopped
}

// ReplicaStatus is a replica as its primary sees it.
type ReplicaStatus struct {
	NodeID     protocol.NodeID `json:"node_id"`
	FlushedLSN protocol.LSN    `json:"flushed_lsn"`
	Connected  bool            `json:"connected"`
	Voter      bool            `json:"voter"`
}

// Status returns the state of the DB, even if it has failed or is closed.
func (db *DB) Status() Status {
	age, _ := db.Age()
	position, failed := db.wal.position()
	db.mu.Lock()
	defer db.mu.Unlock()
	s := Status{
		NodeID:     db.cfg.NodeID,
		Role:       protocol.RoleReplica,
		Fence:      db.fence,
		Position:   position,
		CommitLSN:  db.commit,
		AppliedLSN: db.applied,
		LogBytes:   db.wal.bytes(),
		AgeMS:      -1,
		Primary:    db.demotion.Primary,
		Replicas:   []ReplicaStatus{},
	}
	if age >= 0 {
		s.AgeMS = age.Milliseconds()
	}
	if err := cmp.Or(db.usable(), failed); err != nil {
		s.Failed = err.Error()
	}
	if db.blocked != nil {
		s.Blocked = db.blocked.Error()
	}
	if p := db.primacy; p != nil {
		s.Role, s.Epoch, s.Primary, s.Held = protocol.RolePrimary, p.epoch, db.cfg.NodeID, p.held != nil
		for id, lsn := range p.acked {
			s.Replicas = append(s.Replicas, ReplicaStatus{NodeID: id, FlushedLSN: lsn, Connected: p.sessions[id] != nil,
				Voter: slices.Contains(p.quorum.Nodes, id)})
		}
		slices.SortFunc(s.Replicas, func(a, b ReplicaStatus) int { return cmp.Compare(a.NodeID, b.NodeID) })
		return s
	}
	s.PrimaryAddress = db.demotion.Address
	if f := db.follower; f != nil {
		s.Epoch, s.Connected = f.epoch, f.connected
	}
	return s
}

// Condition implements failover.ConditionReporter.
func (db *DB) Condition() failover.Condition {
	last, failed := db.wal.position()
	db.mu.Lock()
	defer db.mu.Unlock()
	c := failover.Condition{Copy: db.copying.Load()}
	switch err := cmp.Or(db.usable(), failed); {
	case err != nil:
		c.Fault = err.Error()
	case db.stuck.Load() != nil || db.noRoom.Load() != nil:
		cause := *db.writeErr.Load()
		c.Fault = "cannot write to " + db.cfg.Dir + ": " + durable.Advice(cause)
		if errors.Is(cause, syscall.ENOSPC) || errors.Is(cause, syscall.EDQUOT) {
			c.FaultCode = codes.DatabaseDiskFull
		}
	case db.follower != nil && c.Copy == nil && db.follower.failing():
		c.Fault = "cannot follow the primary: " + db.blocked.Error()
		c.Disconnected = !errors.Is(db.blocked, errGiveUp)
	case db.primacy != nil && !db.primacy.isReady() && time.Since(db.primacy.began) > db.peerTimeout():
		c.Fault, c.CannotCommit = "no write quorum has the data of this primary yet", true
	case db.primacy != nil && db.primacy.deserted():
		c.Fault, c.CannotCommit = "commits wait, because too few replicas are connected: check that they can reach "+
			"the address of this database", true
	}
	if db.primacy == nil && last.LSN > db.applied {
		c.ReplayLag = uint64(last.LSN - db.applied)
	}
	if db.uncompacted != nil {
		c.Findings = codes.Of(codes.DatabaseLogUncompacted,
			"the log of the database cannot be compacted, and grows: "+db.uncompacted.Error())
		c.Warnings = codes.Texts(c.Findings)
	}
	return c
}

// deserted reports whether too few replicas for a write quorum are connected, for more than a short interruption.
// The caller holds mu.
func (p *primacy) deserted() bool {
	connected := 0
	for _, id := range p.quorum.Nodes {
		if id == p.db.cfg.NodeID || p.sessions[id] != nil {
			connected++
		}
	}
	return connected < p.quorum.Copies && !p.lostReplica.IsZero() && time.Since(p.lostReplica) > p.db.peerTimeout()
}
