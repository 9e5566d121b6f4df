package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/cobra"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/install"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
)

// A command has --dry-run and --json unless one of these lists excuses it, so a new one cannot forget them.
var (
	// changeNothing only read, or create new files.
	changeNothing = []string{"demo", "torture", "setup proxy", "setup invite", "proxy", "token", "cert ca", "cert node",
		"backup", "doctor", "postgres show", "postgres check-adoption", "postgres install-guard", "log cat", "log verify",
		"log tail", "log stat", "log backup", "log migrate", "status", "nodes", "events", "kv get", "kv list", "kv watch",
		"config get", "config list", "shards", "snapshot save", "snapshot inspect", "completion", "version",
		"serve", // it has --check
	}
	// printNoData print a log, a script or instructions.
	printNoData = []string{"serve", "proxy", "completion", "setup init", "setup join", "setup proxy", "setup invite",
		"setup backup"}
	// needNoCluster are the commands of PostgreSQL that cannot meet another engine.
	needNoCluster = []string{"postgres check-adoption", "postgres install-guard"}
)

// arguments has valid ones for each command that changes something through the API.
var arguments = map[string]string{
	"switchover": "--to 2", "pause": "", "resume": "", "failover": "--to 2", "move": "--to 1,2", "recover": "--yes",
	"timing auto": "", "timing set": "1s", "timing reset": "", "snapshot restore": "SNAPSHOT",
	"node add": "127.0.0.1:7800", "node drain": "2", "node remove": "2 --yes", "node discard": "2", "node replace": "2",
	"kv put": "a b", "kv del": "a", "config set": "a b", "config del": "a",
	"shard assign": "7 0 2", "shard transfer": "7 0 2 1",
	"postgres set": "a=b", "postgres unset": "a", "postgres upgrade": "18",
}

//test:long
func TestCommandsHaveTheSameHabits(t *testing.T) {
	// A real node with the demo's engine, on a machine as setup leaves it.
	data, machine := t.TempDir(), t.TempDir()
	url := startNode(t, data).ready()
	must(t, os.WriteFile(filepath.Join(machine, install.ConfigFile), fmt.Appendf(nil,
		`{"node_id": 1, "cluster_nodes": ["127.0.0.1:1"], "data_dir": %q, "api_addr": %q}`, data,
		strings.TrimPrefix(url, "http://")), 0o600))

	eachCommand((&app{}).root(), func(c *cobra.Command) {
		name := strings.TrimPrefix(c.CommandPath(), "aiondb-ha ")
		if c.Hidden || c.HasSubCommands() {
			return
		}
		has := func(flag string) bool { return c.Flags().Lookup(flag) != nil }
		t.Run(name, func(t *testing.T) {
			if !has("json") && !slices.Contains(printNoData, name) {
				t.Error("it needs --json: see app.data")
			}
			if !has("dry-run") && !slices.Contains(changeNothing, name) {
				t.Error("it needs --dry-run: see withDryRun")
			}
			rest, known := arguments[name]
			args := strings.Fields(name + " " + rest)
			if known {
				checkDryRequests(t, args)
			} else if has("dry-run") && has("api") && !strings.Contains(c.Use, "[DIR]") && c.Parent().Name() != "setup" {
				t.Error("it needs a row in arguments")
			}
			if c.Parent().Name() != "postgres" || slices.Contains(needNoCluster, name) {
				return
			}
			if has("api") {
				args = asOwner(t, append(args, "--api", url)...)
			}
			var out bytes.Buffer
			(&app{ctx: t.Context(), stdout: &out, stderr: &out, configDir: machine}).run(args)
			if !strings.Contains(out.String(), "this command is for PostgreSQL, and the node has the engine demo: ") {
				t.Errorf("without a directory and on another engine, it says: %s", &out)
			}
		})
	})
}

// checkDryRequests checks that a dry run marks each request that could change something, and that its routes know that.
func checkDryRequests(t *testing.T, args []string) {
	var marked atomic.Int32
	node := handler(fakenode.New(), credentials.Tokens{})
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Get("dry_run") == "true" {
			marked.Add(1)
		} else if r.Method != http.MethodGet {
			t.Errorf("the dry run sends %s %s", r.Method, r.URL)
		}
		node.ServeHTTP(w, r)
	}))
	defer server.Close()
	c := &cli{t, server.URL}
	if i := slices.Index(args, "SNAPSHOT"); i >= 0 {
		args[i] = filepath.Join(t.TempDir(), "snapshot")
		c.run("", "snapshot", "save", args[i])
	}
	code, stdout, stderr := c.run("", append(args, "--dry-run", "--json")...)
	if marked.Load() == 0 || strings.Contains(stderr, "without dry runs") ||
		code == exitDone && !(json.Valid([]byte(stdout)) && strings.HasSuffix(stderr, "dry run: nothing was changed\n")) {
		t.Errorf("%d dry requests, exit %d: %s%s", marked.Load(), code, stdout, stderr)
	}
}
