-- setup
CREATE TABLE @r (id INT PRIMARY KEY, a TEXT, n INT CHECK (n >= 0), u INT UNIQUE)
CREATE INDEX @r_n ON @r (n)
CREATE TABLE @heap (id INT, a TEXT)
INSERT INTO @r (id, a, n, u) SELECT g, 'a' || g, g % 3, g FROM generate_series(1, 6) g
INSERT INTO @heap (id, a) VALUES (1, 'h1'), (2, 'h2'), (2, 'h2'), (9, 'h9')
? SELECT * FROM @r WHERE id = 2
? SELECT * FROM @r WHERE id >= 3 AND id < 100000
? SELECT * FROM @r WHERE n = 1
? SELECT * FROM @r WHERE u = 4
? SELECT count(*), min(id), max(id), sum(n) FROM @r
! INSERT INTO @r (id, u) VALUES (3, 90001)
! INSERT INTO @r (id, u) VALUES (90001, 5)
! INSERT INTO @r (id, n) VALUES (90001, -1)
-- kind: INSERT
INSERT INTO @r (id, a, n, u) VALUES ({n}, 'i{n}', {k}, {n})
INSERT INTO @heap (id, a) VALUES ({k}, 'i{n}')
-- kind: INSERT of many rows
INSERT INTO @r (id, a, n) SELECT {n} * 100 + g, 'g', g FROM generate_series(1, 40) g
-- kind: INSERT of a large value
INSERT INTO @heap (id, a) VALUES ({n}, repeat('{n}', 6000))
-- kind: INSERT that fails in its last row
INSERT INTO @r (id, a, n) VALUES ({n}, 'first', 1), ({n}00, 'second', -1)
-- kind: INSERT of a duplicate in its last row
INSERT INTO @r (id, a) VALUES ({n}, 'first'), ({k}, 'second'), ({n}, 'third')
-- kind: INSERT SELECT that fails
INSERT INTO @heap (id, a) SELECT 10 / (4 - g), 'f' FROM generate_series(1, 5) g
-- kind: ON CONFLICT DO NOTHING
INSERT INTO @r (id, a, n) VALUES ({k}, 'c{n}', 1), ({n}, 'c', 2) ON CONFLICT DO NOTHING
-- kind: ON CONFLICT DO UPDATE
INSERT INTO @r (id, a, n) VALUES ({k}, 'c{n}', 1), ({n}, 'c', 2) ON CONFLICT (id) DO UPDATE SET a = excluded.a
-- kind: UPDATE
UPDATE @r SET a = 'u{n}', n = n + 1 WHERE id = {k}
-- kind: UPDATE of all rows
UPDATE @heap SET a = 'u{n}'
UPDATE @r SET n = n + 1
-- kind: UPDATE of keys
UPDATE @r SET id = {n}, u = {n} WHERE id = {k}
-- kind: UPDATE that fails in a later row
UPDATE @r SET n = 3 - id, a = 'f{n}'
-- kind: UPDATE to a duplicate
UPDATE @r SET u = {n}
-- kind: UPDATE FROM
UPDATE @r SET a = h.a FROM @heap h WHERE h.id = @r.id AND h.id = 1
-- kind: UPDATE of a new row
INSERT INTO @r (id, a, n) VALUES ({n}, 'new', 1)
UPDATE @r SET a = 'newer', n = 2 WHERE a = 'new'
DELETE FROM @r WHERE a = 'newer' AND id % 2 = 0
-- kind: DELETE
DELETE FROM @r WHERE id = {k}
DELETE FROM @heap WHERE id = {k}
-- kind: DELETE and INSERT of one key
DELETE FROM @r WHERE id = 2
INSERT INTO @r (id, a, n) VALUES (2, 'again{n}', 1)
-- kind: DELETE of all rows
DELETE FROM @heap
-- kind: DELETE USING
DELETE FROM @r USING @heap h WHERE h.id = @r.id RETURNING @r.id
-- kind: DELETE that fails
DELETE FROM @r WHERE 10 / (4 - id) > 0
-- kind: WITH that writes
WITH moved AS (DELETE FROM @r WHERE id = {k} RETURNING id, a) INSERT INTO @heap (id, a) SELECT id, a FROM moved
-- kind: MERGE
MERGE INTO @r t USING @heap s ON t.id = s.id AND s.id <> 2 WHEN MATCHED THEN UPDATE SET a = 'm{n}' WHEN NOT MATCHED AND s.id <> 2 THEN INSERT (id, a) VALUES (s.id, 'm')
-- kind: MERGE that deletes
MERGE INTO @heap t USING @r s ON t.id = s.id WHEN MATCHED THEN DELETE
-- kind: COPY
COPY @r (id, a) FROM STDIN <<< {n}	one; {n}01	two
-- kind: COPY that fails
COPY @r (id, n) FROM STDIN <<< {n}	1; {n}01	-1
-- kind: TRUNCATE
TRUNCATE @r
INSERT INTO @r (id, a, n, u) VALUES (2, 't', 1, 4), (3, 't', 1, 5)
-- kind: TRUNCATE after INSERT
INSERT INTO @heap (id, a) VALUES ({n}, 'gone')
TRUNCATE @heap, @r
-- kind: PREPARE and EXECUTE
PREPARE @p (INT) AS INSERT INTO @heap (id, a) VALUES ($1, 'prepared')
EXECUTE @p ({n})
DEALLOCATE @p
-- kind: EXPLAIN ANALYZE
EXPLAIN ANALYZE INSERT INTO @heap (id, a) VALUES ({n}, 'explained')
-- kind: SELECT FOR UPDATE
SELECT id FROM @r WHERE id = {k} FOR UPDATE
-- kind: VACUUM
DELETE FROM @r WHERE id = {k}
VACUUM @r
INSERT INTO @r (id, a) VALUES ({n}, 'vacuumed')
-- kind: ANALYZE
ANALYZE @r
-- kind: DO
DO $$ BEGIN FOR i IN 1..3 LOOP INSERT INTO @heap (id, a) VALUES (i, 'd{n}'); END LOOP; END $$
-- kind: DO that fails
DO $$ BEGIN INSERT INTO @heap (id, a) VALUES ({n}, 'd'); RAISE EXCEPTION 'no'; END $$
-- kind: DO with EXCEPTION
DO $$ BEGIN INSERT INTO @heap (id, a) VALUES ({n}, 'kept'); BEGIN DELETE FROM @r WHERE id = 1; INSERT INTO @r (id, n) VALUES ({n}, -1); EXCEPTION WHEN OTHERS THEN INSERT INTO @heap (id, a) VALUES ({n}, 'handled'); END; END $$
-- kind: DO with a savepoint
DO $$ BEGIN SAVEPOINT d; DELETE FROM @r WHERE id = 1; ROLLBACK TO d; INSERT INTO @heap (id, a) VALUES ({n}, 'kept'); END $$
-- kind: DO with a computed savepoint
DO $$ BEGIN EXECUTE 'SAVE' || 'POINT d'; DELETE FROM @r WHERE id = 1; EXECUTE 'ROLL' || 'BACK TO d'; INSERT INTO @heap (id, a) VALUES ({n}, 'kept'); END $$
-- kind: function with EXCEPTION
CREATE OR REPLACE FUNCTION @try(k INT) RETURNS INT AS $$ BEGIN INSERT INTO @heap (id, a) VALUES (k, 'tried'); INSERT INTO @r (id, n) VALUES (k, -1); RETURN 1; EXCEPTION WHEN OTHERS THEN RETURN 0; END $$ LANGUAGE plpgsql
SELECT @try({n})
-- kind: values of every type
CREATE TABLE IF NOT EXISTS @vals (a SMALLINT, b BIGINT, c REAL, d DOUBLE PRECISION, e NUMERIC(12, 3), f BOOLEAN, g BYTEA, h DATE, i TIME, j TIMESTAMP, k TIMESTAMPTZ, l INTERVAL, m UUID, n JSONB, o INT[], p TEXT[], q CHAR(4), r MONEY, s TIMETZ, t MACADDR, u NUMERIC)
INSERT INTO @vals VALUES (-{k}, 9000000000{k}, 'NaN', -0.1, 1.5, true, '\x00ff', '2024-02-29', '23:59:59.999999', '1969-01-02 03:04:05.678', '2030-01-01 00:00:00+05:30', '1 year 2 days 3 seconds', 'a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11', '{"b": [1.10, null], "a": "é"}', '{{1,2},{3,NULL}}', '{"x y",""}', 'ab', '1.25', '10:00:00+02', '08:00:2b:01:02:03', 123456789012345678901234567890123456789012.50)
INSERT INTO @vals (a, h, j, u) VALUES ({k}, 'infinity', '-infinity', 'NaN')
