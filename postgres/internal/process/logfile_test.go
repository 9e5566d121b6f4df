package process

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

func TestLastLine(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	text := "LOG:  ready\nERROR:  no such table\nSTATEMENT:  SELECT *\n\t\tFROM t\n\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := LastComplaint(path); got != "ERROR:  no such table" {
		t.Errorf("LastComplaint returned %q", got)
	}
}

func TestRotateLog(t *testing.T) {
	path := filepath.Join(t.TempDir(), "log")
	log, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	check(t, err)
	defer log.Close()
	for _, line := range []string{"one\n", "two\n", "six\n"} {
		log.WriteString(line)
		check(t, RotateLog(path, 5))
	}
	if old, now := contentOf(path+".1"), contentOf(path); old != "one\ntwo\n" || now != "six\n" {
		t.Errorf("the logs have %q and %q", old, now)
	}
}

func TestEnvironment(t *testing.T) {
	kept := []string{"WALG_FILE_PREFIX=/b", "PGBACKREST_STANZA=main", "PATH=/bin"}
	withheld := []string{"AIONDB_HA_AUTH_TOKEN=x", "PGDATA=/d", "PGOPTIONS=-x", "NOTIFY_SOCKET=/n", "LANGUAGE=de"}
	env := environment(slices.Concat(withheld, kept), files.Account{Home: "/h"})
	if !slices.Equal(env[:len(kept)], kept) || !slices.Contains(env, "HOME=/h") {
		t.Errorf("the environment is %q", env)
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func contentOf(path string) string {
	text, _ := os.ReadFile(path)
	return string(text)
}
