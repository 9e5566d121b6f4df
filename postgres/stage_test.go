package postgres

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

func TestAdoptionReplacesDebiansKey(t *testing.T) {
	c := emptyCluster(t)
	old, s := c.oldServer()
	_, err := s.Programs().Run(c.within(), "pg_ctl", "-D", old, "-w", "stop")
	check(t, err)
	check(t, s.Account().WriteFile(c.dir+"/etc/conf.d/tls.conf", fmt.Appendf(nil,
		"ssl = on\nssl_cert_file = '%s/ssl-cert-snakeoil.pem'\nssl_key_file = '%[1]s/ssl-cert-snakeoil.key'\n", c.dir)))
	c.nodes = append(c.nodes, c.open(1, func(cfg *Config) { cfg.Adopt = old }), c.open(2, nil))
	c.must(c.elect(2, 1, 2), "INSERT INTO t VALUES (0)")
	c.untilAnswer(2, "SHOW ssl", "on")
}

func TestStagedDataNeedsNothingOutside(t *testing.T) {
	c := emptyCluster(t)
	old, s := c.oldServer()
	cfg := Config{Dir: filepath.Join(c.dir, "1"), Bin: c.bin, Adopt: old}
	if _, err := StageAdoption(t.Context(), cfg, true); err == nil || files.Exists(cfg.Dir) {
		t.Fatalf("a server that runs is staged: %v", err)
	}
	_, err := s.Programs().Run(c.within(), "pg_ctl", "-D", old, "-w", "stop")
	check(t, err)
	check(t, s.Account().WriteFile(c.dir+"/etc/conf.d/own.conf", fmt.Appendf(nil, "ARCHIVE_MODE on\nssl=yes\n"+
		"ssl_key_file = '%s/lost.key'\n", c.dir)))
	check(t, s.Account().WriteFile(old+"/postgresql.auto.conf", []byte("archive_command = 'true'\n")))
	for range 2 {
		_, err = StageAdoption(t.Context(), cfg, true)
		check(t, err)
	}
	check(t, os.RemoveAll(c.dir+"/etc"))
	text, err := conf.ReadSettings(filepath.Join(cfg.Dir, data.StagedDir), func(string) {})
	if text = conf.WithoutComments(text); err != nil || strings.Contains(strings.ToLower(text), "archive_") {
		t.Fatalf("the settings still have an archive (%v):\n%s", err, text)
	}
	c.nodes = append(c.nodes, c.open(1, nil), c.open(2, nil))
	c.must(c.elect(2, 1, 2), "INSERT INTO t VALUES (0)")
	c.untilRows(2, "1001")
	c.untilAnswer(2, "SHOW work_mem", "5MB")
}
