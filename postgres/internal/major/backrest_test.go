package major

import (
	"encoding/binary"
	"os/exec"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestVersionThatPgBackRestLacksIsRefused(t *testing.T) {
	program, err := exec.LookPath("pgbackrest")
	if err != nil {
		t.Skip("needs pgBackRest")
	}
	b := &bench{home: oldHome(t, ""), dir: t.TempDir()}
	b.home.Log = hclog.NewNullLogger()
	const known, unknown = 1300, 9900 // versions of pg_control
	for _, c := range []struct {
		mode, program string
		version       uint32
		refused       bool
	}{{"on", "pgbackrest", unknown, true}, {"always", program, unknown, true}, {"on", "pgbackrest", known, false},
		{"off", "pgbackrest", unknown, false}, {"on", "cp", unknown, false}} {
		control := make([]byte, testPage)
		binary.NativeEndian.PutUint32(control[8:], c.version)
		binary.NativeEndian.PutUint32(control[12:], 202209061) // the catalog of PostgreSQL 15
		put(t, b.dir+"/global/pg_control", string(control))
		put(t, b.home.DataPath("postgresql.conf"),
			"archive_mode = "+c.mode+"\narchive_command = '"+c.program+" --config=''/a b'' archive-push %p'\n")
		if err := b.tryBackrest(t.Context()); (err != nil) != c.refused ||
			c.refused && !strings.Contains(err.Error(), "install a later pgBackRest") {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
