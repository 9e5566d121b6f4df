package machines

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

const (
	backupPage, adoptionPage = "postgresql/backup.md", "postgresql/adoption.md"
	// exampleTime is the target of the restore in the manual.
	exampleTime = "2030-01-31 14:05:00+01"
)

// joinOthers goes on with docs/start/install.md after `setup init`.
func (s *site) joinOthers() {
	s.follow(1, s.commandsOf(onFirst)[2:])
	s.follow(2, s.commandsOf(onOthers))
	s.follow(3, s.commandsOf(onOthers))
	s.settle(1, 2, 3)
	s.follow(application, s.commandsOf(onApplication)[:2])
}

// setBackupsUp waits for the backup that the timer takes.
func (s *site) setBackupsUp(dir string) {
	s.run(1, "sudo mkdir "+dir)
	for n := 1; n <= 3; n++ {
		s.follow(n, commandsIn(strings.ReplaceAll(section(s.T, backupPage, "Backups"), "/mnt/backup", dir)))
	}
	primary := s.settle(1, 2, 3)
	s.run(primary, "until sudo journalctl -u aiondb-ha-backup | grep 'is complete'; do sleep 2; done")
	s.until("the backup in the status", func() bool {
		archive := s.status(1).Archive
		return archive != nil && !archive.LastBackup.IsZero()
	})
}

// TestRestore follows the manual word for word, from Debian's own server to a restore on new machines.
func TestRestore(t *testing.T) {
	s := newSite(t)
	s.create(1, 2, 3, application)
	s.run(1, fmt.Sprintf(`sudo apt install postgresql; cd /
		sudo -u postgres psql -c "CREATE ROLE app LOGIN PASSWORD '%s'" -c 'CREATE DATABASE app OWNER app'
		psql -h localhost -U app -c 'CREATE TABLE orders AS SELECT 1 AS n'`, password))
	s.follow(1, commandsIn(section(t, adoptionPage, "One server")))
	s.joinOthers()
	s.follow(2, commandsIn(section(t, adoptionPage, "Admit the application")))
	s.query("INSERT INTO orders VALUES (2)")

	s.setBackupsUp("/mnt/backup")
	order := s.primaryFirst(1, 2, 3)
	s.follow(order[0], commandsIn(section(t, backupPage, "A backup now")))
	s.run(order[1], "sudo systemctl start aiondb-ha-backup; systemctl is-active aiondb-ha-backup.timer")
	s.wantNoWarning("", order...)
	s.query("INSERT INTO orders VALUES (3)")
	s.destroy(order[0])
	var primary int
	s.until("a failover", func() bool {
		primary = s.machineOf(s.status(order[1]).PrimaryAddress)
		return slices.Contains(order[1:], primary)
	})
	s.query("INSERT INTO orders VALUES (4)")
	before := s.query("SELECT now()")[0]
	s.query("DROP TABLE orders")
	file := s.query("SELECT pg_walfile_name(pg_current_wal_lsn())")[0][8:] // a later timeline may complete it
	s.run(primary, "until sudo find /mnt/backup | grep "+file+"-.*lz4$; do sleep 2; done")
	for n := range s.machines {
		s.destroy(n)
	}

	s.create(1, 2, 3, application)
	const listing = "sudo find /mnt/backup -printf '%p %s %C@\n' | sort"
	repository := s.run(1, listing)
	restore := commandsIn(strings.Replace(section(t, backupPage, "Restoring to a point in time"), exampleTime, before, 1))
	if out := s.follow(1, restore); !strings.Contains(out, "Restored to ") {
		t.Errorf("the restore does not say how far it has come:\n%s", out)
	}
	s.joinOthers()
	s.run(1, "sudo aiondb-ha switchover; sudo aiondb-ha postgres show pg_hba.10-app")
	s.query("INSERT INTO orders VALUES (5)")
	if got := strings.Join(s.query("SELECT n FROM orders ORDER BY n"), " "); got != "1 2 3 4 5" {
		t.Errorf("the restored table has %s", got)
	}
	s.setBackupsUp("/mnt/second")
	s.wantNoWarning("", 1, 2, 3)
	if s.run(1, listing) != repository {
		t.Error("the restored cluster has changed the repository of its original")
	}

	const later = 5
	s.create(later)
	s.run(1, "sudo aiondb-ha setup invite node")
	s.copy(1, "node.invitation", later)
	s.run(later, "sudo apt install postgresql pgbackrest")
	s.follow(later, s.commandsOf(onOthers))
	s.until("a switchover to the new node", func() bool {
		_, err := s.try(1, "sudo aiondb-ha switchover --to 4")
		return err == nil
	})
	s.run(later, "sudo systemctl start aiondb-ha-backup; sudo journalctl -u aiondb-ha-backup | grep 'is complete'")
}
