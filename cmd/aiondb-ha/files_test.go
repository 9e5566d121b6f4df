package main

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/resave"
)

// expect runs a command, and returns its standard output if it ends with code and prints says.
func (c *cli) expect(stdin string, code int, says string, args ...string) string {
	c.t.Helper()
	got, stdout, stderr := c.run(stdin, args...)
	if got != code || !strings.Contains(stdout+stderr, says) {
		c.t.Fatalf("%q: exit %d, want %d and %q\n%s%s", args, got, code, says, stdout, stderr)
	}
	return stdout
}

//test:long
func TestFilesAndValuesOnARunningNode(t *testing.T) {
	t.Chdir(t.TempDir())
	url := startNode(t, "data").ready()
	c := &cli{t, url}
	const value = " grüße # \x1b[31m\r\n"
	c.expect("", 0, "is set", "config", "set", "color", value, "--timeout", "20 s")
	backup := c.expect("", 0, "1 settings", "snapshot", "save", "-")
	if _, err := os.Stat("-"); err == nil || !strings.HasPrefix(backup, "aiondb-ha state") {
		t.Fatalf("there is a file named -, or the output is %q", backup)
	}

	if err := os.Symlink("target", "link"); err != nil {
		t.Fatal(err)
	}
	c.expect("", 1, "broken link", "snapshot", "save", "link")
	c.expect("", 0, "", "token", "-o", "target")
	c.expect("", 0, "1 settings", "snapshot", "save", "link")
	c.expect("", 0, "1 settings", "snapshot", "inspect", "target")

	c.expect("\x1f\x8b\x08", 1, "gunzip", "snapshot", "restore", "-")
	c.expect("", 1, "ha/", "kv", "put", "ha/delete-setting", "color")
	r := rand.New(rand.NewPCG(1, 0))
	restore := asOwner(t, "snapshot", "restore", "-")
	for range 20 {
		c.expect("", 0, "is deleted", "config", "del", "color")
		c.expect("", 1, "color", "config", "get", "color")
		c.expect(string(resave.File(r, strings.Replace(backup, " #", "#", 1))), 1, "checksum", restore...)
		resaved := string(resave.File(r, backup, "# before the upgrade"))
		c.expect(resaved, 0, "1 settings", "snapshot", "inspect", "-")
		c.expect(resaved, 0, "with 1 changes", restore...)
		c.expect("", 0, value, "config", "get", "color") // a pipe gets the bytes
	}

	for _, dir := range []string{"data", "data/ha", "data/ha/node-1/raft_log.jsonl"} {
		c.expect("", 0, "no damage", "log", "verify", dir)
	}
	if err := os.Mkdir(filepath.Join("data", "ha", "node-2"), 0o700); err != nil {
		t.Fatal(err)
	}
	c.expect("", 1, "several nodes", "log", "repair", "data")

	config := "node_id: 1\nnodes: 127.0.0.1:7600\ndata_dir: other\nsecret_file: secret\napi_addr: " + url
	if err := os.WriteFile("node.yml", []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	c = &cli{t, "http://" + freeAddr(t)}
	c.expect("", 1, "secret_file in node.yml, line 4", "serve", "--check", "--config", "node.yml")
	c.expect("", 0, "", "token", "-o", "secret")
	c.expect("", 0, "are valid", "serve", "--check", "--config", "node.yml")
	c.expect("", 1, "a file is in the way", "serve", "--check", "--config", "node.yml", "--data-dir", "secret")
	c.expect("", 1, "HA address", "serve", "--check", "--config", "node.yml", "--api-addr", "127.0.0.1:7600")
	c.expect("", 0, "does not exist", "serve", "--check", "--config", "node.yml", "--lease-file", "no/such")
	c.expect("", 0, "color", "config", "list", "--config", "node.yml")
	if _, err := os.Stat("other"); err == nil {
		t.Error("serve --check has created the data directory")
	}
}
