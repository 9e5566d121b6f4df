package main

import (
	"cmp"
	"context"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// quietLog keeps servers from logging each session.
	quietLog = "RUST_LOG=warn"
	// settleTimeout is enough for all nodes to load the database several times.
	settleTimeout = 5 * time.Minute
)

// cluster is three supervising nodes with the default timeouts.
type cluster struct {
	*localcluster.Cluster
	options
	data dataset
}

func startCluster(ctx context.Context, o options, data dataset) (*cluster, error) {
	nodes, err := localcluster.New(localcluster.Config{Binary: o.binary, Dir: filepath.Join(o.dir, "ha"),
		Engine: engines.AionDB, Env: []string{quietLog}})
	if err != nil {
		return nil, err
	}
	c := &cluster{nodes, o, data}
	if err = c.StartAll(); err == nil {
		err = once(ctx, c.hosts(), data.fill)
	}
	if err != nil {
		c.Shutdown(true)
	}
	return c, err
}

func (c *cluster) hosts() string { return c.AionDBConnString(c.Nodes()...) }

// settle returns the primary when all standbys have loaded its data and no node makes a checkpoint, which would share
// the processors of this machine with a server that starts.
func (c *cluster) settle(ctx context.Context) (localcluster.Node, error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	busy := time.Now()
	err := c.Wait(ctx, "warm standbys and the end of the checkpoints", func([]localcluster.Status) bool {
		making, _ := filepath.Glob(filepath.Join(c.Dir(), "*", engines.AionDB.Dir, ".checkpoint"))
		if len(making) > 0 || c.readyStandbys(ctx) < len(c.Nodes())-1 {
			busy = time.Now()
		}
		return time.Since(busy) > time.Second
	})
	status, missing := c.WaitWhole(ctx)
	if err = cmp.Or(err, missing); err != nil {
		return localcluster.Node{}, err
	}
	return c.Node(status.NodeID), nil
}

// readyStandbys counts the nodes that say that they could take over.
func (c *cluster) readyStandbys(ctx context.Context) (ready int) {
	for _, n := range c.Nodes() {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+n.APIAddr+"/replica", nil)
		if err != nil {
			continue
		}
		if resp, err := http.DefaultClient.Do(req); err == nil {
			if resp.Body.Close(); resp.StatusCode == http.StatusOK {
				ready++
			}
		}
	}
	return ready
}

// kill kills the primary with its server, and returns the time from the last acknowledged write to the next.
func (c *cluster) kill(ctx context.Context) (time.Duration, error) {
	primary, err := c.settle(ctx)
	if err = cmp.Or(err, once(ctx, c.hosts(), c.data.first)); err != nil {
		return 0, err
	}
	began := time.Now()
	err = cmp.Or(c.Kill(primary.ID), once(ctx, c.hosts(), c.data.first))
	return time.Since(began), cmp.Or(err, c.Start(primary.ID))
}

// lone is a server without a cluster.
type lone struct {
	connString string
	pid        int
	copyOf     protocol.NodeID // the primary
	start      time.Duration   // until its first acknowledged write
	stop       func()
}

// startLone starts a server on a copy of the cluster's files, with the settings of the cluster's servers.
func (c *cluster) startLone(ctx context.Context) (*lone, error) {
	primary, err := c.settle(ctx)
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp(c.dir, "lone-")
	if err != nil {
		return nil, err
	}
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(primary.DataDir, engines.AionDB.Dir, "files"))); err != nil {
		return nil, err
	}
	syscall.Sync() // the server would wait for the copy
	port, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	port.Close()
	cmd := exec.CommandContext(ctx, c.server, "--no-observability", //nolint:gosec // the user names the program
		"--data-dir", dir, "--listen-addr", port.Addr().String())
	cmd.Env = append(slices.DeleteFunc(c.Environ(primary.ID), func(e string) bool {
		return strings.HasPrefix(e, "AIONDB_HA_") || strings.HasPrefix(e, "AIONDB_STORAGE_DATA_DIR=")
	}), "AIONDB_PERSIST_PAGED_STATE_ON_COMMIT=false")
	began := time.Now()
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	l := &lone{connString: c.AionDBConnString(localcluster.Node{WALAddr: port.Addr().String()}),
		pid: cmd.Process.Pid, copyOf: primary.ID,
		stop: func() { _, _, _ = cmd.Process.Kill(), cmd.Wait(), os.RemoveAll(dir) }}
	if err := once(ctx, l.connString, c.data.first); err != nil {
		l.stop()
		return nil, err
	}
	l.start = time.Since(began)
	return l, nil
}
