package mirror

import (
	"errors"
	"testing"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
	"github.com/aiondb/aiondb-ha/internal/lab/aionfiles"
)

func TestServerMustContinueItsLogs(t *testing.T) {
	for l := range format.Logs {
		r, dir := newRig(t), t.TempDir()
		r.commit(r.rows, 1, row(1, 1, "v"))
		r.commit(r.catalog, 1, numbers(aionfiles.ForgetIndex, 1))
		r.ship()
		tail, err := r.mirror.Stage(dir)
		r.Must(err)
		t.Cleanup(tail.Close)
		r.Must(tail.Attach()) // before the server has read anything
		log, _ := r.open(dir, l)
		r.write(log, "B2 C2")
		if err := tail.Ship(r.shipping); !errors.Is(err, format.ErrDamaged) {
			t.Errorf("a server without the records in %s: %v", l.Dir(), err)
		}
	}
}
