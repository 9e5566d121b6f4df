package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/aiondb/aiondb-ha/internal/lab/aiontest"
)

// The table has 10 MB. Statements have a key in place of #, and a new number in place of @.
const (
	clients  = 16
	rows     = 10_000
	rowBytes = 1000

	read  = "SELECT n FROM bench WHERE id = #"
	write = "UPDATE bench SET n = n + 1 WHERE id = #"

	connectTimeout = time.Minute
)

// connect waits for a server.
func connect(ctx context.Context, connString string) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	return aiontest.Dial(ctx, connString)
}

// lastNumber is the last value of @.
var lastNumber atomic.Int64

func run(ctx context.Context, conn *pgconn.PgConn, statements string, key int) error {
	for sql := range strings.SplitSeq(statements, "; ") {
		sql = strings.ReplaceAll(sql, "@", strconv.FormatInt(lastNumber.Add(1), 10))
		if err := conn.Exec(ctx, strings.ReplaceAll(sql, "#", strconv.Itoa(key))).Close(); err != nil {
			return fmt.Errorf("%.60s: %w", sql, err)
		}
	}
	return nil
}

// once runs statements in a new session.
func once(ctx context.Context, connString, statements string) error {
	conn, err := connect(ctx, connString)
	if err != nil {
		return err
	}
	return errors.Join(run(ctx, conn, statements, 0), conn.Close(ctx))
}

// rate returns how often the clients complete statements in a second. No two use the same row.
func rate(ctx context.Context, connString, statements string, length time.Duration) (float64, error) {
	conns, errs := make([]*pgconn.PgConn, clients), make([]error, clients)
	for i := range conns {
		if conns[i], errs[i] = connect(ctx, connString); errs[i] != nil {
			return 0, errs[i]
		}
		defer conns[i].Conn().Close()
	}
	var done atomic.Int64
	var all sync.WaitGroup
	began := time.Now()
	for i, conn := range conns {
		all.Go(func() {
			for ; errs[i] == nil && time.Since(began) < length; done.Add(1) {
				errs[i] = run(ctx, conn, statements, rand.IntN(rows/clients)*clients+i)
			}
		})
	}
	all.Wait()
	return float64(done.Load()) / time.Since(began).Seconds(), cmp.Or(errs...)
}
