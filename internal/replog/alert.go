package replog

import (
	"context"
	"errors"
	"time"
)

// Alert makes the primary that this replica follows call its Config.Alerted. Nothing tells whether that has happened.
// An earlier release takes an alert for a bad hello, and hangs up.
func (db *DB) Alert(ctx context.Context) error {
	db.mu.Lock()
	f := db.follower
	db.mu.Unlock()
	if f == nil {
		return errNotFollowing
	}
	ctx, cancel := context.WithTimeout(ctx, db.peerTimeout(f.primary))
	defer cancel()
	conn, err := db.cfg.Dial(ctx, f.address)
	if err != nil {
		return err
	}
	defer hangUp(conn)
	deadline := time.Now().Add(db.peerTimeout(f.primary))
	if err := errors.Join(isNode(conn, f.primary), conn.SetDeadline(deadline)); err != nil {
		return err
	}
	if _, err = conn.Write(endFrame(frame(nil, frameAlert))); err == nil {
		_, _ = conn.Read(make([]byte, 1)) // until the primary hangs up
	}
	return err
}
