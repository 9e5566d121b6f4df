package aiontest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

// exchange sends messages, and checks the types of the next answers. That of an error is followed by its SQLSTATE.
func (c *Client) exchange(want string, messages ...pgproto3.FrontendMessage) {
	c.t.Helper()
	for _, message := range messages {
		c.Frontend().Send(message)
	}
	_ = c.Frontend().Flush() // the next read reports an error
	for got := ""; got != want; {
		message, err := c.ReceiveMessage(c.t.Context())
		if err != nil {
			c.t.Fatalf("after %q: %v", got, err)
		}
		encoded, _ := message.Encode(nil)
		got += string(encoded[:1])
		if e, failed := message.(*pgproto3.ErrorResponse); failed {
			got += e.Code
		}
		if !strings.HasPrefix(want, got) {
			c.t.Fatalf("got %s, want %s: %+v", got, want, message)
		}
	}
}

func (c *Client) fails(state, sql string) {
	c.t.Helper()
	_, err := c.Try(sql)
	if e, ok := errors.AsType[*pgconn.PgError](err); !ok || e.Code != state {
		c.t.Errorf("%s: %v, want %s", sql, err, state)
	}
}

type (
	parse   = pgproto3.Parse
	bind    = pgproto3.Bind
	execute = pgproto3.Execute
	syncing = pgproto3.Sync
)

func do(body string) string { return "DO $$ BEGIN " + body + "; END $$" }

var committingBlock = do("INSERT INTO t VALUES (2); COMMIT; EXCEPTION WHEN others THEN NULL")

// bothWays runs a statement in each protocol, and checks its SQLSTATE and the keys that it adds to the key 1.
func (c *Client) bothWays(state, sql string, added ...string) {
	c.t.Helper()
	for _, by := range []transport{oneByOne, extended} {
		c.Do("DELETE FROM t", "INSERT INTO t VALUES (1)")
		_, err := sendUntilError(c.t.Context(), c.PgConn, by, []string{sql})
		if e, ok := errors.AsType[*pgconn.PgError](err); (err != nil || state != "") && (!ok || e.Code != state) {
			c.t.Errorf("%s, %s: %v, want %q", sql, by, err, state)
		}
		c.Want("SELECT k + 0 FROM t", append([]string{"1"}, added...)...)
	}
}

// endsBeside runs a block that ends its transaction and then inserts, while another transaction is open.
func endsBeside(before, end string) func(a, b *Client) {
	return func(a, b *Client) {
		a.Do("BEGIN", "INSERT INTO t VALUES (1)")
		b.Do(before)
		b.exchange("12", &parse{Query: do(end + "; INSERT INTO t VALUES (2)")}, &bind{}, &execute{}, &syncing{})
		a.Do("SELECT pg_sleep(0.1)", "COMMIT")
		b.exchange("CZ")
	}
}

// turnCases each begin with an empty table t, and end with the keys 1 and 2 in it.
var turnCases = map[string]func(a, b *Client){
	"an open transaction": func(a, b *Client) {
		a.Do("BEGIN", "INSERT INTO t VALUES (1)")
		b.Do("INSERT INTO t VALUES (2)")
		a.Do("COMMIT")
	},
	"a prepared transaction": func(a, b *Client) {
		a.Do("BEGIN", "INSERT INTO t VALUES (1)", "PREPARE TRANSACTION 'p'")
		b.Do("INSERT INTO t VALUES (2)", "COMMIT PREPARED 'p'")
	},
	"COMMIT in a block":               endsBeside("BEGIN", "COMMIT"),
	"a computed ROLLBACK":             endsBeside("BEGIN", "EXECUTE reverse('kcabllor')"),
	"a computed COMMIT, when wrapped": endsBeside("SELECT 1", "EXECUTE reverse('timmoc')"),
	"handlers": func(a, _ *Client) {
		const put, handler = "INSERT INTO t VALUES ", "; EXCEPTION WHEN unique_violation THEN "
		a.bothWays("", do(put+"(3), (3)"+handler+"NULL"))
		a.bothWays("P0001", do(put+"(3); RAISE EXCEPTION 'x'"+handler+"NULL"))
		a.bothWays("", do(put+"(3); "+put+"(1)"+handler+"NULL"))
		a.bothWays("23505", do(put+"(1)"+handler+put+"(3), (3)"))
		a.bothWays("23505", do("EXECUTE lower('"+put+"(3), (3)')"))
		a.bothWays("", do("EXECUTE reverse('timmoc'); "+put+"(2)"), "2")
		a.bothWays("", do(put+"(2); BEGIN "+put+"(1)"+handler+"NULL; END"), "2")
		a.bothWays("", do(put+"(1)"+handler+put+"(2)"), "2")
	},
	"handlers and jumps": func(a, _ *Client) {
		const put, handler = "INSERT INTO t VALUES ", "; EXCEPTION WHEN unique_violation THEN "
		for _, jump := range []string{"RETURN", "EXIT", "EXIT WHEN i > 2 -- why\n", "EXIT L WHEN(FOUND)",
			"CONTINUE WHEN i = 3; EXIT", "EXIT b WHEN CASE WHEN i = 3 THEN true ELSE false END; RETURN",
			"LOOP EXIT l; END LOOP", "BEGIN IF true THEN RETURN; END IF; END", "EXIT WHEN count(*) > 1 FROM t",
			"EXIT WHEN NULL; EXIT"} {
			a.bothWays("", do("<<l>> FOR i IN 3..6 LOOP <<b>> BEGIN "+put+"(i * 2), (i + 3); "+jump+handler+
				"NULL; END; END LOOP"), "7", "8")
		}
		for _, stays := range []string{"LOOP EXIT; END LOOP", "<<c>> LOOP EXIT c; END LOOP", "EXIT WHEN false"} {
			a.bothWays("", do("FOR i IN 1..1 LOOP BEGIN "+put+"(3); "+stays+"; "+put+"(1)"+handler+"NULL; END; END LOOP"))
		}
		for _, end := range []string{"; RETURN; END", "; END"} {
			a.bothWays("", do("BEGIN "+put+"(1)"+handler+put+"(3)"+end+handler+"NULL"), "3")
		}
		a.bothWays("", do("FOR i IN 1..3 LOOP BEGIN "+put+"(i); EXIT"+handler+"NULL; END; END LOOP; "+put+"(1)"+
			handler+"NULL"))
		a.bothWays("", do("FOR i IN 3..5 LOOP BEGIN BEGIN "+put+"(i), (3); EXIT WHEN true"+handler+"NULL; END"+handler+
			"RETURN; END; END LOOP"), "3", "4")
		a.bothWays("", do("EXECUTE lower('"+put+"(2), (3)'); RETURN; "+put+"(4)"+handler+"NULL"), "2", "3")
		a.bothWays("", do(put+"(3), (3); RETURN"+handler+put+"(2)"), "2")
	},
	"a block keeps only what it has committed": func(a, _ *Client) {
		const put, others = "INSERT INTO t VALUES ", "; EXCEPTION WHEN others THEN "
		const inner = "; BEGIN " + put + "(4); " + put + "(1)" + others + "NULL; END"
		a.bothWays("", do(put+"(3); RAISE EXCEPTION 'x'"+others+put+"(2)"), "2")
		a.bothWays("", do("DELETE FROM t; RAISE EXCEPTION 'x'"+others+"NULL"))
		a.bothWays("23505", do(put+"(1)"+others+put+"(3); "+put+"(1)"))
		a.bothWays("23505", do(put+"(3)"+inner+"; "+put+"(1)"))
		a.bothWays("P0001", do(put+"(3)"+inner+"; RAISE EXCEPTION 'x'"))
		a.bothWays("40003", do("EXECUTE lower('"+put+"(3)')"+inner+"; "+put+"(1)"), "3")
		a.bothWays("23505", do(put+"(2); COMMIT; "+put+"(3); "+put+"(1)"), "2")
		a.bothWays("23505", do("COMMIT; EXECUTE lower('"+put+"(3), (3)')"))
		a.bothWays("23505", do("EXECUTE reverse('timmoc'); "+put+"(3), (3)"))
		a.bothWays("", do("EXECUTE lower('"+put+"(3), (3)')"+others+"NULL"))
		a.bothWays("", do(put+"(3); ROLLBACK; "+put+"(2)"), "2")
		a.bothWays("", do("DECLARE c INT; BEGIN NULL"+inner+"; BEGIN "+put+"(5), (6)"+others+"NULL; END; "+
			"GET DIAGNOSTICS c = ROW_COUNT; IF FOUND THEN "+put+"(c); END IF; END"), "2", "5", "6")
		a.bothWays("", do("<<l>> FOR i IN 2..5 LOOP <<b>> DECLARE n INT := i / 2; BEGIN "+put+"(n)"+others+
			"CASE WHEN n = 0 THEN NULL; WHEN n > 0 THEN CONTINUE l; END CASE; END; END LOOP"), "2")
	},
	"dynamic SQL in a transaction": func(a, _ *Client) {
		a.Do("BEGIN", do("EXECUTE lower('INSERT INTO t VALUES (3)')"))
		a.exchange("12CZ", &parse{Query: do("EXECUTE lower('INSERT INTO t VALUES (4)')")}, &bind{}, &execute{}, &syncing{})
		a.exchange("12E42P01Z", &parse{Query: do("EXECUTE lower('SELECT 1 FROM nope')")}, &bind{}, &execute{}, &syncing{})
		a.Do("ROLLBACK")
		a.bothWays("", do("EXECUTE lower('INSERT INTO t VALUES ($1)') USING 2"), "2")
	},
	"dynamic Cypher": func(a, _ *Client) {
		const function = "CREATE FUNCTION %s(q TEXT) RETURNS INT AS $$ BEGIN EXECUTE %s; RETURN 1; END $$ LANGUAGE plpgsql"
		a.Do(fmt.Sprintf(function, "run", "q"), "CREATE TABLE things (id INT PRIMARY KEY)",
			"CREATE NODE LABEL thing ON things")
		a.bothWays("0A000", "SELECT run('CREATE (:thing {id: 3})')")
		a.bothWays("0A000", do("EXECUTE 'CREATE (:thing {id: ' || 3 || '})'; EXCEPTION WHEN others THEN NULL"))
		a.Do("BEGIN", fmt.Sprintf(function, "make", "'CREATE (:thing {id: ' || q || '})'"), "SAVEPOINT s")
		a.fails("0A000", "SELECT make('3')")
		a.Do("ROLLBACK TO s", "COMMIT", "BEGIN")
		a.exchange("12E0A000Z", &parse{Query: "SELECT make('3')"}, &bind{}, &execute{}, &syncing{})
		a.Do("COMMIT")
		a.Do("SELECT make('CAST(2 AS INT)')", "INSERT INTO t SELECT id FROM things")
	},
	"a role that cannot read the labels": func(a, b *Client) {
		a.Do("CREATE ROLE app", "GRANT ALL ON t TO app")
		b.Do("SET ROLE app", do("INSERT INTO t VALUES (1)"),
			do("EXECUTE lower('INSERT INTO t VALUES (2)'); EXCEPTION WHEN others THEN NULL"))
	},
	"a later key": func(a, _ *Client) {
		a.Do(`CREATE TABLE late (id INT, n INT, "S" TEXT)`, "CREATE NODE LABEL late ON late", "CREATE (:late {n: 1, S: 1})",
			do("IF false THEN ALTER TABLE late ADD COLUMN never INT UNIQUE; END IF"))
		a.bothWays("0A000", `CREATE UNIQUE INDEX ON late ("S")`)
		a.bothWays("0A000", "ALTER TABLE late ADD PRIMARY KEY (n)")
		a.bothWays("0A000", do("CREATE UNIQUE INDEX ON late (n)"))
		a.Do(`UPDATE "late" SET "n" = CAST("n" AS INT)`, "BEGIN", "ALTER TABLE late ADD PRIMARY KEY (n)",
			"ALTER TABLE late RENAME n TO m", "CREATE (:late {m: 2})", "COMMIT", "INSERT INTO t VALUES (2)")
		a.fails("23505", "INSERT INTO late (m) SELECT 1")
		a.fails("23505", "INSERT INTO late (m) SELECT 2")
	},
	"computed keys in Cypher": func(a, _ *Client) {
		const id = "'b0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11'"
		a.Do("INSERT INTO t VALUES (1), (2)")
		for kind, value := range map[string]string{"bigserial": "CAST(1 AS INT)", "text": "1",
			"uuid": "CAST(" + id + " AS UUID)", "timestamptz": "CAST('2020-01-02 03:04:05.678+02' AS TIMESTAMPTZ)"} {
			a.Do(strings.ReplaceAll("CREATE TABLE by_@ (id @ PRIMARY KEY); CREATE NODE LABEL by_@ ON by_@", "@", kind),
				"UNWIND ["+value+"] AS v CREATE (:by_"+kind+" {id: v})")
			a.fails("23505", "INSERT INTO by_"+kind+" SELECT "+value)
		}
		a.fails("22P02", "UNWIND ["+id+"] AS v CREATE (:by_uuid {id: v})")
		for label, oid := range map[string]uint32{"by_text": 25, "by_uuid": 2950} {
			a.exchange("12CZ", &parse{Query: "MERGE (:" + label + " {id: $1})", ParameterOIDs: []uint32{oid}},
				&bind{Parameters: [][]byte{[]byte("c" + id[2:37])}}, &execute{}, &syncing{})
		}
	},
	"a migration beside a transaction": func(a, b *Client) {
		a.Do("CREATE TABLE migrated (k INT)", "BEGIN", "INSERT INTO t VALUES (1), (2)")
		add := do("ALTER TABLE migrated ADD COLUMN v INT; EXCEPTION WHEN others THEN NULL")
		b.Do(add, add, "SELECT v FROM migrated")
		a.Do("COMMIT")
	},
	"a script in parts": func(a, _ *Client) {
		a.Do("INSERT INTO t SELECT 1; CHECKPOINT; INSERT INTO t SELECT 2")
		for _, sql := range []string{"BEGIN; COMMIT; SELECT nope FROM t", "COMMIT; INSERT INTO t SELECT nope FROM t"} {
			_, err := a.Try(sql)
			if e, ok := errors.AsType[*pgconn.PgError](err); !ok || int(e.Position) != 1+strings.Index(sql, "nope") {
				a.t.Errorf("%s: %#v", sql, err)
			}
		}
	},
	"Describe after Execute": func(a, _ *Client) {
		a.exchange("12CnZ", &parse{Query: "INSERT INTO t SELECT g FROM generate_series(1, 2) g"}, &bind{}, &execute{},
			&pgproto3.Describe{ObjectType: 'P'}, &syncing{})
	},
	"Cypher": func(a, _ *Client) {
		a.exchange("1Z", &parse{Name: "early", Query: "CREATE (:item {id: 3})"}, &syncing{})
		a.Do("CREATE TABLE items (id INT PRIMARY KEY); CREATE NODE LABEL item ON items; CREATE (:item {id: 1})")
		a.exchange("2E0A000Z", &bind{PreparedStatement: "early"}, &execute{}, &syncing{})
		a.exchange("12CZ", &parse{Query: "MERGE (:item {id: $1})", ParameterOIDs: []uint32{20}},
			&bind{Parameters: [][]byte{[]byte("3")}}, &execute{}, &syncing{})
		a.fails("23505", "INSERT INTO items SELECT 3")
		a.Do("MATCH (n:item {id: 3}) SET n.id = 2")
		a.fails("23505", "INSERT INTO items SELECT 1")
		a.fails("23505", "INSERT INTO items SELECT 2")
		a.fails("0A000", "CREATE (:item)")
		a.Do("INSERT INTO t SELECT id FROM items", "CREATE (:own {v: 1})", "CREATE (:own {v: 2}), (:own {id: 'a'})")
	},
	"COPY without a required column": func(a, _ *Client) {
		a.Do("INSERT INTO t VALUES (1), (2)", "CREATE TABLE copied (id SERIAL, n INT NOT NULL)")
		a.exchange("E0A000Z", &pgproto3.Query{String: "COPY copied (n) FROM STDIN"})
		a.Do("BEGIN", "INSERT INTO t VALUES (3)")
		a.exchange("E0A000Z", &parse{Query: "COPY copied (id) FROM STDIN"}, &bind{}, &execute{}, &syncing{})
		a.Do("COMMIT")
	},
	"a chain": func(a, b *Client) {
		a.Do("BEGIN; COMMIT AND CHAIN; INSERT INTO t VALUES (1)")
		b.Do("INSERT INTO t VALUES (2)")
		a.Do("COMMIT AND CHAIN", "INSERT INTO t VALUES (3)", "ROLLBACK")
	},
	"a script": func(a, _ *Client) {
		a.Do("INSERT INTO t VALUES (1) RETURNING k; INSERT INTO t VALUES (2)")
		a.fails("23505", "INSERT INTO t VALUES (3); INSERT INTO t VALUES (1)")
	},
	"one key twice in a statement": func(a, _ *Client) {
		a.Do("INSERT INTO t VALUES (1), (2)")
		a.fails("23505", "INSERT INTO t VALUES (3), (3)")
		a.Do("DROP TABLE t", "CREATE TABLE t (k INT UNIQUE)")
		a.bothWays("23505", "INSERT INTO t VALUES (3), (1)")
		a.Do("INSERT INTO t VALUES (2)")
	},
	"the unnamed statement": func(a, b *Client) {
		a.Do("BEGIN", "INSERT INTO t VALUES (9)")
		with := func(k string) *bind { return &bind{Parameters: [][]byte{[]byte(k)}} }
		b.exchange("12C2E23505Z", &parse{Query: "INSERT INTO t VALUES ($1)"}, with("1"), &execute{}, with("1"), &execute{},
			with("3"), &execute{}, &syncing{})
		b.exchange("2CZ", with("2"), &execute{}, &syncing{})
		a.Do("ROLLBACK")
	},
	"rows in batches": func(a, _ *Client) {
		a.exchange("12Ds", &parse{Query: "INSERT INTO t SELECT g FROM generate_series(1, 2) g RETURNING k"}, &bind{},
			&execute{MaxRows: 1}, &pgproto3.Flush{})
		a.exchange("DCZ", &execute{}, &syncing{})
	},
	"a slow COPY": func(a, b *Client) {
		a.exchange("12G", &parse{Query: "COPY t FROM STDIN"}, &bind{}, &execute{}, &syncing{})
		b.Do("INSERT INTO t VALUES (2)")
		a.exchange("CZ", &pgproto3.CopyData{Data: []byte("1\n")}, &pgproto3.CopyDone{}, &syncing{})
		a.exchange("G", &pgproto3.Query{String: "COPY t FROM STDIN"})
		a.exchange("E57014Z", &pgproto3.CopyData{Data: []byte("3\n")}, &pgproto3.CopyFail{})
	},
	"a statement that waits for another session": func(a, b *Client) {
		a.Do("BEGIN", "INSERT INTO t VALUES (1)", "LOCK TABLE t")
		b.Do("SET lock_timeout = '30s'")
		b.exchange("", &pgproto3.Query{String: "INSERT INTO t VALUES (2)"})
		a.Do("SELECT pg_sleep(0.1)", "COMMIT")
		b.exchange("CZ")
	},
	"a timeout and a cancel request": func(a, b *Client) {
		a.Do("BEGIN", "INSERT INTO t VALUES (1)")
		b.fails("40001", committingBlock)
		b.exchange("12", &parse{Query: committingBlock}, &bind{}, &execute{}, &syncing{})
		a.Do("SELECT pg_sleep(0.1)")
		_ = b.CancelRequest(b.t.Context()) // the answer shows an error
		b.exchange("E57014Z")
		a.Do("COMMIT")
		b.Do(committingBlock, committingBlock)
	},
}

// addCypherFunction makes the gate audit the keys of labels after every statement that may run dynamic SQL.
func addCypherFunction(a *Client) {
	a.Do(`CREATE TABLE "it's #1" (id INT PRIMARY KEY)`, `CREATE NODE LABEL odd ON "it's #1"`,
		"CREATE FUNCTION odd() RETURNS INT AS $$ BEGIN EXECUTE 'CREATE (:odd {id: ' || 1 || '})'; RETURN 1; END $$ "+
			"LANGUAGE plpgsql")
	const damage, handler = "EXECUTE lower('SELECT odd()')", "; EXCEPTION WHEN others THEN NULL"
	a.fails("0A000", "DO $$ DECLARE id INT := 1; BEGIN "+damage+handler+"; END $$")
	a.fails("0A000", do(damage+"; RETURN"+handler))
	a.Want(`SELECT count(id) FROM "it's #1"`, "0")
}

func TestTurnsOnTheRealServer(t *testing.T) {
	needRealServer(t, false)
	t.Run("plain", func(t *testing.T) { playTurns(t, func(*Client) {}) })
	t.Run("audited", func(t *testing.T) { playTurns(t, addCypherFunction) })
}

func playTurns(t *testing.T, prepare func(*Client)) {
	c := newCluster(t, false)
	c.env = []string{"AIONDB_HA_CLUSTER_NODES=" + c.Node(1).Addr}
	c.must(c.Start(1))
	prepare(Connect(t, c.hosts()))
	for name, run := range turnCases {
		t.Run(name, func(t *testing.T) {
			a, b := Connect(t, c.hosts()), Connect(t, c.hosts())
			a.Do("DROP TABLE IF EXISTS t", "CREATE TABLE t (k INT PRIMARY KEY)")
			if run(a, b); a.TxStatus() != 'I' || b.TxStatus() != 'I' {
				t.Error("a transaction is open")
			}
			a.Want("SELECT k + 0 FROM t", "1", "2")
			b.Want("SELECT k FROM t WHERE k = 1; SELECT k FROM t WHERE k = 2", "1", "2")
		})
	}
}

// Two clients insert each key at once, as a literal or as a parameter in either format.
func TestOneOfTwoInsertsOfAKeySucceeds(t *testing.T) {
	needRealServer(t, false)
	c := newCluster(t, false)
	c.env = []string{"AIONDB_HA_CLUSTER_NODES=" + c.Node(1).Addr}
	c.must(c.Start(1))
	for _, columns := range []string{"k INT PRIMARY KEY, s TEXT", "k INT PRIMARY KEY, s TEXT UNIQUE",
		"k INT UNIQUE, s TEXT"} {
		t.Run(columns, func(t *testing.T) { c.insertEachKeyTwice(t, columns) })
	}
}

func (c *cluster) insertEachKeyTwice(t *testing.T, columns string) {
	const clients, keys = 6, 300
	first := Connect(t, c.hosts())
	first.Do("DROP TABLE IF EXISTS t", "CREATE TABLE t ("+columns+")")
	var next, stored atomic.Uint32
	var all sync.WaitGroup
	for i := range clients {
		conn := Connect(t, c.hosts())
		all.Go(func() {
			for n := next.Add(1); n < 2*keys; n = next.Add(1) {
				sql, value := fmt.Sprintf("INSERT INTO t VALUES ($1, 's%d')", n), fmt.Append(nil, n/2)
				var err error
				if i%3 == 1 {
					value = binary.BigEndian.AppendUint32(nil, n/2)
				}
				if i%3 == 2 {
					_, err = conn.Try(strings.Replace(sql, "$1", "0"+string(value), 1))
				} else {
					err = conn.ExecParams(t.Context(), sql, [][]byte{value}, nil, []int16{int16(i % 3)}, nil).Read().Err
				}
				if err == nil {
					stored.Add(1)
				} else if !strings.Contains(err.Error(), "23505") {
					t.Error(err)
				}
			}
		})
	}
	all.Wait()
	first.Want("SELECT count(k + 0), count(DISTINCT k + 0) FROM t", fmt.Sprint(keys, "|", stored.Load()))
	for k := range keys {
		first.Want(fmt.Sprint("SELECT k FROM t WHERE k = ", k), fmt.Sprint(k))
	}
}
