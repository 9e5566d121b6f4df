package aiontest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// shortened is a single node. At each event it releases its database to a new cluster, which shortens the catalog log.
type shortened struct {
	*cluster
	linked bool
}

func startShortened(t *testing.T, linked bool) *shortened {
	s := &shortened{newCluster(t, linked), linked}
	s.must(s.startAlone())
	return s
}

func (s *shortened) startAlone() error {
	s.env = []string{shortLockWaits, "RUST_LOG=warn", "AIONDB_HA_CLUSTER_NODES=" + s.Node(1).Addr}
	s.must(s.Start(1))
	return s.awaitSession()
}

func (s *shortened) suffer(event) error {
	s.must(s.Kill(1))
	from := s.Node(1).DataDir
	s.cluster = newCluster(s.t, s.linked)
	out, err := exec.Command(tool(s.t), "release", from, "--to", s.Node(1).DataDir, "--unchecked").CombinedOutput()
	if err != nil || strings.Contains(string(out), "keeping dropped objects") {
		s.t.Fatalf("release: %v: %s", err, out)
	}
	return s.startAlone()
}

// A shortened catalog log gives the answers of the whole one.
func TestDifferentialShortening(t *testing.T) {
	for _, name := range []string{"supervised", "linked"} {
		t.Run(name, func(t *testing.T) {
			linked := name == "linked"
			needRealServer(t, linked)
			compare(t, map[bool]int{false: 1, true: 4}[linked], []event{kill},
				func(t *testing.T) subject { return startShortened(t, linked) })
		})
	}
}

func TestShortenedCatalogHasNoHistory(t *testing.T) {
	needRealServer(t, false)
	s := startShortened(t, false)
	Connect(t, s.hosts()).Do("CREATE TABLE t (n INT PRIMARY KEY)", "INSERT INTO t VALUES (1)")
	sizeAfter := func(rounds int) (size int64) {
		c := Connect(t, s.hosts())
		for i := range rounds {
			c.Do(strings.Split(strings.ReplaceAll("CREATE TEMP TABLE w@ (id SERIAL PRIMARY KEY, a TEXT UNIQUE); "+
				"DROP TABLE w@; ANALYZE t; CREATE SCHEMA s@; CREATE VIEW s@.v AS SELECT n FROM t; CREATE ROLE r@; "+
				"GRANT SELECT ON t TO r@; REVOKE SELECT ON t FROM r@; DROP VIEW s@.v; DROP SCHEMA s@; DROP ROLE r@; "+
				"CREATE OR REPLACE FUNCTION f() RETURNS INT AS 'SELECT @' LANGUAGE sql; COMMENT ON TABLE t IS '@'; "+
				"ALTER TABLE t ADD COLUMN c@ INT; ALTER TABLE t DROP COLUMN c@", "@", fmt.Sprint(i)), "; ")...)
		}
		s.must(s.suffer(kill))
		segments, _ := filepath.Glob(filepath.Join(s.Node(1).DataDir, "catalog_wal", "wal_*"))
		for _, path := range segments {
			info, err := os.Stat(path)
			s.must(err)
			size += info.Size()
		}
		return size
	}
	const roleOfTheCluster = 1000
	if short, long := sizeAfter(2), sizeAfter(30); short == 0 || long > short+roleOfTheCluster {
		t.Errorf("the catalog log has grown from %d to %d bytes", short, long)
	}
}
