package postgres

import "testing"

// A starting server takes the last history file in a row for its target, also one that only reserves an epoch.
func TestReplicaStartsSlowlyAfterSkippedEpochs(t *testing.T) {
	c := emptyCluster(t)
	bin := c.linkedBin()
	replaceFile(t, bin+"/postgres",
		"#!/bin/sh\ncase \"$*\" in *' -C '*) ;; -D*) sleep 1 ;; esac\nexec "+c.bin+`/postgres "$@"`)
	slow := func(cfg *Config) { cfg.Bin = bin }
	c.nodes = append(c.nodes, c.open(1, nil), c.open(2, nil), c.open(3, slow))
	first := c.elect(2, 1, 2, 3)
	c.must(first, "CREATE TABLE t AS SELECT 1 AS id")
	c.untilRows(2, "1")
	c.untilRows(3, "1")
	check(t, c.nodes[2].Close())
	next := c.elect(1003, 1, 2)
	c.must(next, "INSERT INTO t VALUES (2)")
	c.nodes[2] = c.open(3, slow)
	c.demote(3, 1003, next)
	c.untilRows(3, "2")
}
