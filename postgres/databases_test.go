package postgres

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/decide"
	"github.com/aiondb/aiondb-ha/protocol"
)

// give links a file into the directories of some nodes. A server finds it by a relative path, so the nodes of one
// process can differ as machines do. The reload makes them look again.
func (c *cluster) give(target, name string, nodes ...protocol.NodeID) {
	c.t.Helper()
	for _, id := range nodes {
		s := c.nodes[id-1].server
		check(c.t, os.Symlink(target, s.Path(name)))
		s.Signal(syscall.SIGHUP)
	}
}

// withLocale returns a cluster in which some nodes have the locale xx_XX.utf8.
func withLocale(t *testing.T, nodes ...protocol.NodeID) *cluster {
	if _, err := os.Stat(sampleLocale); err != nil {
		t.Skip("needs the locale in " + sampleLocale)
	}
	t.Setenv("LOCPATH", "..:/usr/lib/locale")
	c := workingCluster(t, "")
	c.give(sampleLocale, "xx_XX.utf8", nodes...)
	return c
}

const (
	sampleLocale = "/usr/lib/locale/C.utf8"
	inThatLocale = " TEMPLATE template0 LOCALE_PROVIDER libc LOCALE 'xx_XX.utf8'"
)

func (c *cluster) expectNoComplaint(id protocol.NodeID, about string) {
	c.t.Helper()
	c.untilFault(id, "")
	if got := c.nodes[id-1].Condition(); strings.Contains(fmt.Sprint(got.Warnings), about) || len(got.Better) > 0 {
		c.t.Errorf("node %d has %+v", id, got)
	}
}

func TestReplicaWithoutALocaleIsNotReady(t *testing.T) {
	c := withLocale(t, 1, 3)
	c.must(1, `CREATE DATABASE "a'pp"`+inThatLocale)
	c.untilFault(2, `cannot open the database "a'pp"`)
	if got := c.nodes[1].Condition(); got.Disconnected || !strings.Contains(got.Fault, "xx_XX.utf8") {
		t.Errorf("node 2 has %+v", got)
	}
	c.expectNoComplaint(1, "a'pp")
	c.expectNoComplaint(3, "a'pp")

	// After a start it is never ready, also if pg_hba.conf keeps the node out of that database, and a lock fails
	// the first visits. The node tries for pace.Patience.
	locker := c.hold(1, "BEGIN; LOCK pg_depend")
	c.must(1, "INSERT INTO t VALUES (2)")
	c.untilRows(2, "2")
	c.edit(2, conf.RulesFile, func(text string) string { return conf.AccessRules + "local all all reject\n" + text })
	began, db := time.Now(), c.reopen(2)
	time.AfterFunc(pace.Patience, func() { _ = locker.NetConn().Close() })
	c.demote(2, 2, 1)
	c.until("the fault after a start", func() error {
		got := db.Condition()
		if (got.Fault == "" || got.Disconnected) && time.Since(began) < pace.Patience {
			t.Fatalf("node 2 could take over: %+v", got)
		} else if !strings.Contains(got.Fault, "xx_XX.utf8") {
			return fmt.Errorf("it is %q", got.Fault)
		}
		return nil
	})
	c.give(sampleLocale, "xx_XX.utf8", 2)
	c.untilFault(2, "")
}

func TestDatabasesThatTakeNoClientsDoNotCount(t *testing.T) {
	c := withLocale(t, 1)
	c.must(1, "CREATE DATABASE shut ALLOW_CONNECTIONS false"+inThatLocale)
	c.must(1, "CREATE DATABASE zero CONNECTION LIMIT 0"+inThatLocale)
	c.must(1, "CREATE DATABASE model IS_TEMPLATE true"+inThatLocale)
	// The nodes visit this one last, and no node can open it.
	c.must(1, "CREATE DATABASE junk")
	c.must(1, "ALTER DATABASE junk SET session_preload_libraries = absent")
	for id := protocol.NodeID(1); id <= 3; id++ {
		c.untilWarning(id, `cannot load the library "absent" of the database "junk"`)
		c.expectNoComplaint(id, "xx_XX")
	}
	c.must(1, "ALTER DATABASE shut ALLOW_CONNECTIONS true")
	c.untilFault(3, `cannot open the database "shut"`)
}

// Otherwise the owner of a database could take the current replicas out of service, in favor of a delayed one.
func TestLateReplicaShowsNothingAboutANewNeed(t *testing.T) {
	t.Parallel()
	c := workingCluster(t, decide.WaySetting+" = relay") // a move that has begun would end the pause
	c.must(1, "CREATE DATABASE app")
	c.untilAnswer(3, "SELECT count(*) FROM pg_database WHERE datname = 'app'", "1")
	c.must(3, "SELECT pg_wal_replay_pause()")
	c.untilAnswer(3, "SELECT pg_get_wal_replay_pause_state()", "paused")
	c.must(1, "ALTER DATABASE app SET local_preload_libraries = absent")
	for id := protocol.NodeID(1); id <= 2; id++ {
		c.until("the warning", func() error {
			got := c.nodes[id-1].Condition()
			if slices.Contains(c.nodes[0].Condition().Better, 3) { // one visit that times out later would hide this
				t.Fatal("the primary prefers the late replica")
			} else if !strings.Contains(fmt.Sprint(got.Warnings), `absent" of the database "app"`) {
				return fmt.Errorf("node %d has %+v", id, got)
			}
			return nil
		})
		c.expectNoComplaint(id, "nothing else")
	}
}

// A primary serves its other databases, and names only the node that has the library.
func TestPrimaryWithoutALibraryNamesABetterNode(t *testing.T) {
	t.Parallel()
	c := workingCluster(t, "")
	library := filepath.Join(c.must(1, "SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'")[0][0], "plpgsql.so")
	c.give(library, "it's, mine.so", 3)
	c.must(1, `CREATE ROLE app LOGIN; ALTER ROLE app SET session_preload_libraries = plpgsql, '../it''s, mine'`)
	c.until("a better node", func() error {
		// A server that stalls has a fault for a moment. One for the library would last as long as the better node.
		if got := c.nodes[0].Condition(); !slices.Equal(got.Better, []protocol.NodeID{3}) || got.Fault != "" {
			return fmt.Errorf("node 1 has %+v", got)
		} else if got.CannotCommit || !strings.Contains(got.Warnings[0], "it's, mine") {
			t.Errorf("node 1 has %+v", got)
		}
		return nil
	})
	c.untilFault(2, "it's, mine")
	c.expectNoComplaint(3, "mine")

	// The library of an extension counts too. The owner of a database cannot make the node load one.
	c.give(library, "extension.so", 1, 2)
	c.must(1, `DROP ROLE app; ALTER DATABASE postgres SET local_preload_libraries = '../owner', '$libdir/plugins/../owner';
		CREATE FUNCTION f() RETURNS language_handler AS '../extension', 'plpgsql_call_handler' LANGUAGE C`)
	c.untilFault(3, `"../extension"`)
	c.untilFault(2, "")
	c.expectNoComplaint(2, "owner")
}

// From version 18 on, an extension whose functions name $libdir may be installed in dynamic_library_path.
func TestExtensionInTheLibraryPath(t *testing.T) {
	t.Parallel()
	c := workingCluster(t, "")
	library := filepath.Join(c.must(1, "SELECT setting FROM pg_config WHERE name = 'PKGLIBDIR'")[0][0], "plpgsql.so")
	for _, db := range c.nodes {
		c.configure(db.server.Node, "dynamic_library_path = '"+db.server.Dir+":$libdir'")
	}
	c.give(library, "apart.so", 1, 2)
	c.untilAnswer(1, "SHOW dynamic_library_path", c.nodes[0].server.Dir+":$libdir")
	c.must(1, `CREATE FUNCTION f() RETURNS language_handler AS 'apart', 'plpgsql_call_handler' LANGUAGE C;
		UPDATE pg_proc SET probin = '$libdir/apart' WHERE proname = 'f'`)
	if c.nodes[0].server.Programs().Major < 18 {
		c.untilWarning(2, `cannot load the library "$libdir/apart"`)
		return
	}
	c.untilFault(3, `cannot load the library "apart"`) // that is a fault only if another node does better
	c.expectNoComplaint(2, "apart")
}

func TestWarningsAboutCollations(t *testing.T) {
	c := withLocale(t, 1, 3)
	c.must(1, `CREATE COLLATION public.rare (locale = 'xx_XX.utf8', version = '0.1');
		CREATE TABLE words (word text COLLATE public.rare)`)
	c.nodes[0].server.Signal(syscall.SIGHUP)
	c.untilWarning(1, `the collation "rare" of the database "postgres" was built with version 0.1, and this machine has`)
	c.must(1, "ALTER COLLATION public.rare REFRESH VERSION")
	c.nodes[1].server.Signal(syscall.SIGHUP)
	c.untilWarning(2, `cannot use the collation "rare"`)
	c.untilFault(2, "")
	c.must(1, "CREATE DATABASE old COLLATION_VERSION '0.2'"+inThatLocale)
	c.untilWarning(3, `the collation "default" of the database "old" was built with version 0.2`)
}

// A server ignores a default that it cannot use, such as a time zone that it lacks, and gives other answers.
func TestDefaultsAndDictionariesThatAMachineLacks(t *testing.T) {
	c := withLocale(t, 1, 3)
	c.must(1, "CREATE ROLE app LOGIN; ALTER ROLE app SET lc_time = 'xx_XX.utf8'")
	c.nodes[1].server.Signal(syscall.SIGHUP)
	c.untilWarning(2, `cannot use the default of a role "lc_time"`)
	c.untilFault(2, "")
	c.must(1, `DROP ROLE app; ALTER DATABASE postgres SET lc_numeric = 'xx_XX.utf8';
		ALTER DATABASE postgres SET timezone = 'Europe/Berlin';
		CREATE TEXT SEARCH DICTIONARY public.mine (TEMPLATE = synonym, SYNONYMS = synonym_sample)`)
	c.nodes[1].server.Signal(syscall.SIGHUP)
	c.untilFault(2, `cannot use the setting "lc_numeric"`)
	c.expectNoComplaint(3, "cannot use")
	c.must(1, "UPDATE pg_ts_dict SET dictinitoption = 'synonyms = ''absent''' WHERE dictname = 'mine'")
	c.nodes[2].server.Signal(syscall.SIGHUP)
	c.untilWarning(3, `cannot use the dictionary "mine"`)
}

func TestWarningsAboutReadOnlyDefaults(t *testing.T) {
	t.Parallel()
	c := workingCluster(t, "")
	c.must(1, `CREATE ROLE reports; ALTER ROLE reports SET default_transaction_read_only = on`)
	c.must(1, `CREATE DATABASE "My App"`)
	c.must(1, `ALTER DATABASE postgres SET default_transaction_read_only = off;
		ALTER DATABASE "My App" SET default_transaction_read_only = 'True'`)
	c.nodes[0].UseSettings(map[string]string{"default_transaction_read_only": "on"})
	c.configure(2, "default_transaction_read_only = yes")
	c.configure(3, "default_transaction_read_only = yes\ndefault_transaction_read_only = off")
	c.untilWarning(1, "postgres unset default_transaction_read_only")
	c.untilWarning(2, "remove default_transaction_read_only from the server's files")
	c.untilWarning(3, `ALTER DATABASE "My App" RESET default_transaction_read_only`)
	c.expectNoComplaint(3, "the server's files")
}

func TestOwnRulesAreReported(t *testing.T) {
	t.Parallel()
	c := workingCluster(t, "")
	c.edit(1, conf.RulesFile, func(text string) string {
		return text + "host app all 10.0.0.0/8 radius radiusservers=127.0.0.1 radiussecrets=hush\n" +
			"host all all ::1/128 reject\n"
	})
	c.nodes[0].UseSettings(map[string]string{"pg_hba.10-app": "hostssl app app 10.0.0.0/8 scram-sha-256"})
	want := []string{"local all all peer", "local replication all peer", "host replication aiondb_ha all scram-sha-256",
		"host all all all scram-sha-256", "host app all 10.0.0.0/8 radius", "host all all ::1/128 reject"}
	c.until("the rules", func() error {
		if got := c.nodes[0].Condition().Settings; got == nil || len(got.Values) == 0 || !slices.Equal(got.OwnRules, want) {
			return fmt.Errorf("they are %q", got)
		}
		return nil
	})
}

// A new copy keeps the configuration and the machine.
func TestNoCopyIsAdvisedForAMissingLibrary(t *testing.T) {
	t.Parallel()
	c := workingCluster(t, "")
	c.configure(2, "shared_preload_libraries = absent")
	db := c.reopen(2)
	c.demote(2, 2, 1)
	var last error
	for range decide.MaxCrashes + 1 {
		c.until("another start", func() error {
			now := db.role.Look()
			if now.Trouble == nil || errors.Is(now.Trouble, last) {
				return errors.New("none has failed")
			}
			last = now.Trouble
			return nil
		})
		if fault := db.Condition().Fault; !strings.Contains(fault, "absent") || strings.Contains(fault, "recopy") {
			t.Fatal(fault)
		}
	}
}
