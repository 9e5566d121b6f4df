package torture

import (
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

// alwaysGreen returns a cluster of one real server, and a stand-in for its node that always says that it is primary.
func alwaysGreen(t *testing.T) *localcluster.Cluster {
	bin, err := postgres.FindBin()
	if testing.Short() || errors.Is(err, postgres.ErrNotInstalled) {
		t.Skip("starts a PostgreSQL server")
	}
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	cluster, err := localcluster.New(localcluster.Config{Nodes: 1, Engine: engines.Postgres})
	must(err)
	t.Cleanup(func() { cluster.Shutdown(false) })
	n, quorum := cluster.Node(1), protocol.NewWriteQuorum([]protocol.NodeID{1}, nil)
	must(os.MkdirAll(n.PostgresDir(), 0o711))
	db, err := postgres.Open(t.Context(), postgres.Config{NodeID: 1, Dir: n.PostgresDir(), Bin: bin, Addr: n.WALAddr,
		Password: protocol.NewSecret("it's a secret"), Quorum: quorum})
	must(err)
	t.Cleanup(func() { must(db.Close()) })
	lineage, err := protocol.History{{Epoch: 2, NodeID: 1}}.Lineage(2)
	must(err)
	must(db.Fence(t.Context(), 2))
	must(db.Promote(t.Context(), failover.Promotion{Epoch: 2, Lineage: lineage, Quorum: quorum}))

	listener, err := net.Listen("tcp", n.APIAddr)
	must(err)
	node := &httptest.Server{Listener: listener, Config: &http.Server{ReadHeaderTimeout: probeTimeout,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "epoch 2") })}}
	node.Start()
	t.Cleanup(node.Close)
	return cluster
}

// With the drawn lock_timeout, the workload catalog-lock refuses logins for a second, which is too short for a fault.
// The bystander must not blame the node for that, but for a lock that stays.
//
//test:long
func TestBystanderBesideACatalogLock(t *testing.T) {
	j := &injector{cluster: alwaysGreen(t)}
	n := j.cluster.Node(1)
	if err := execute(t.Context(), n, "ALTER SYSTEM SET lock_timeout = 1", "SELECT pg_reload_conf()"); err != nil {
		t.Fatal(err)
	}
	for _, lasts := range []bool{true, false} {
		holder, err := n.ConnectPostgres(t.Context())
		if err == nil {
			_, err = holder.Query(t.Context(), "BEGIN; LOCK pg_authid")
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := j.cluster.Write(t.Context(), 1, "one", "try"); err == nil || !strings.HasSuffix(err.Error(), lockTimedOut) {
			t.Fatalf("a login beside the lock: %v", err)
		}
		w := &workload{life: t.Context()}
		if !lasts {
			w.closeAfter(holder, lockFor)
		}
		if p := j.askPrimary(n); !p.answered || (p.lied != "") != lasts {
			t.Errorf("the lock lasts: %t; the bystander has seen %+v", lasts, p)
		}
		w.running.Wait()
		_, _ = holder.Query(t.Context(), "ROLLBACK") // a backend holds its locks for a moment after Close
		_ = holder.Close()
	}
}
