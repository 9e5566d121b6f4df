package health

import (
	"context"
	"sync/atomic"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/role"
	"github.com/aiondb/aiondb-ha/postgres/internal/session"
)

// BackupSession is true of a row of pg_stat_activity whose session takes a base backup by pg_backup_start.
const BackupSession = `application_name LIKE 'pgBackRest [backup]%' OR query ~* 'pg_(backup_start|start_backup)\s*\('`

const askBackups = `SELECT pid FROM pg_stat_get_wal_senders() WHERE state = 'backup'
	UNION ALL SELECT pid FROM pg_stat_get_activity(NULL) WHERE application_name <> 'aiondb-ha' AND (` + BackupSession + `)`

// BackupWatch finds out whether a replica serves a base backup. PostgreSQL fails one if the replica is promoted.
type BackupWatch struct {
	Role  *role.State
	Quick *session.Session
	Seen  atomic.Bool
}

// Look asks the server. If that does not answer, the last answer holds.
func (w *BackupWatch) Look(ctx context.Context) {
	if w.Role.Look().Primacy != nil || !w.Quick.Server.Ready() {
		w.Seen.Store(false)
	} else if rows, err := w.Quick.Poll(ctx, pace.Poll, askBackups); err == nil {
		w.Seen.Store(len(rows) > 0)
	}
}
