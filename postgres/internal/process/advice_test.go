package process

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
)

func TestCopyIsAdvisedOnlyWhereItCanHelp(t *testing.T) {
	h := &Home{Dir: t.TempDir()}
	for complaint, helps := range map[string]bool{
		`PANIC:  could not locate a valid checkpoint record`:                                    true,
		`FATAL:  required WAL directory "pg_wal" does not exist`:                                true,
		`FATAL:  invalid page in block 0 of relation base/5/1259`:                               true,
		`FATAL:  incorrect checksum in control file`:                                            true,
		`PANIC:  could not write to file "pg_wal/xlogtemp.7": No space left on device`:          false,
		`FATAL:  could not open file "global/pg_filenode.map": Permission denied`:               false,
		`FATAL:  could not access file "pg_stat_statements": No such file or directory`:         false,
		`FATAL:  could not load library "/usr/lib/libpqwalreceiver.so": undefined symbol: x`:    false,
		`FATAL:  could not create any TCP/IP sockets`:                                           false,
		`FATAL:  configuration file "/data/postgresql.conf" contains errors`:                    false,
		`FATAL:  could not load pg_hba.conf`:                                                    false,
		`FATAL:  data directory "/data" has invalid permissions`:                                false,
		`FATAL:  could not load server certificate file "server.crt": No such file`:             false,
		`FATAL:  recovery aborted because of insufficient parameter settings`:                   false,
		`LOG:  startup process (PID 7) was terminated by signal 9: Killed`:                      false,
		`FATAL:  could not map anonymous shared memory: Cannot allocate memory`:                 false,
		`FATAL:  WAL streaming (max_wal_senders > 0) requires wal_level "replica" or "logical"`: false,
	} {
		if err := os.WriteFile(h.Path(LogFile), []byte(complaint+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		crash := fmt.Errorf("%w: %s", ErrEnded, complaint)
		got := h.Damaged(crash, true)
		if strings.Contains(got.Error(), "postgres recopy") != helps || !errors.Is(got, crash) {
			t.Errorf("%v", got)
		}
	}
	h.Dir = "/it's here/postgres"
	short := errors.New("the WAL file is too short")
	if got := h.Damaged(short, true).Error(); !strings.HasSuffix(got, `recopy '/it'\''s here'`) {
		t.Error(got)
	}
	for _, err := range []error{h.Damaged(short, false), h.Damaged(os.ErrPermission, true)} {
		if strings.Contains(err.Error(), "recopy") {
			t.Error(err)
		}
	}
}
