package proxy

import (
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/api"
)

// Node 2 is a real standby whose replay waits for a report. Node 3 has the migration.
//
//test:long
func TestSessionLeavesAReplayThatWaitsForALock(t *testing.T) {
	r := newReadRig(t, ReadConfig{OwnWrites: true, Wait: 3 * time.Second})
	table, admin := r.table("n int"), r.direct()
	standby := &rig{t: t, server: startStandby(t, &rig{server: r.server, admin: admin})}
	r.nodes[2].machine = newMachine(t, standby.server)
	r.report(2, func(s *api.ReadState) { s.Address = r.nodes[2].machine.Addr().String() })
	moves, stays, writer := r.connectTo(2), r.connectTo(2), r.primary.connect("app")
	moves.must("prepare cached as select count(*) from " + table)
	stays.must("prepare cached as select * from " + table)
	r.until("read", 2, func(s *session) bool { return s.snapshot != nil && !s.snapshot.fresh })

	report := standby.direct()
	report.must("begin; select from " + table)
	admin.must("alter table " + table + " add note text")
	eventually(t, "the replay waits", func() bool {
		return report.must("select count(*) from pg_locks where not granted and relation = '"+table+"'::regclass") == "1"
	})
	moves.must("prepare later as select 7") // no earlier snapshot has this one
	stays.must("select 1")
	r.replay(3, 200)
	r.write(writer, 200)
	r.expectOn(moves, 3)
	moves.expect("execute cached", "0")
	moves.expect("execute later", "7")
	_, err := stays.query("select 1") // its statement would get another column
	expectError(t, err, codeNotNow, "has not replayed")
}
