package aiondb

import (
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/protocol"
)

func TestRotationReplacesTheRoleOfTheNodes(t *testing.T) {
	var secret atomic.Int64
	g := newGroup(t, 3)
	g.tune = func(cfg *Config) {
		cfg.Passwords = func() []protocol.Secret { return []protocol.Secret{protocol.NewSecret(fmt.Sprint(secret.Load()))} }
	}
	opens := func(id protocol.NodeID, login mirror.Login) bool { // at the server's private port
		g.await("a server", g.DBs[id].tenure.Load().serving.Load)
		c := &control{addr: g.DBs[id].tenure.Load().server.addr, login: login}
		defer c.close()
		return c.awaitCommits(t.Context()) == nil
	}
	c := g.begin(1, 2, 3)
	old, ofBackup := g.DBs[1].mirror.Summary().Login, newLogin()
	c.Do("CREATE ROLE " + ofBackup.User + " SUPERUSER LOGIN PASSWORD " + literal(ofBackup.Password))
	if !opens(1, old) {
		t.Fatal("the role does not work before the rotation")
	}
	g.Stop(3)
	c.Do("BEGIN", insert(1, 1))
	secret.Add(1)
	g.awaitCondition(1, "role from a former secret") // the catalog must not change beside a transaction
	c.Do("COMMIT")
	g.await("the end of the old roles", func() bool { return !opens(1, old) && !opens(1, ofBackup) })
	c.Do(insert(2, 1))

	g.Start(3)
	g.Stop(1)
	g.promote(2).Want("SELECT n FROM t WHERE n = 2", "2")
	if opens(2, old) || !opens(2, g.DBs[2].mirror.Summary().Login) {
		t.Error("the next primary has the old role, or lacks the new one")
	}
}
