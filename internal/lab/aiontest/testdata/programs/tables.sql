-- setup
CREATE TABLE @t (id INT PRIMARY KEY, a TEXT DEFAULT 'a', n INT)
CREATE SCHEMA @s
CREATE TABLE @s.@inner (id INT PRIMARY KEY)
CREATE VIEW @v AS SELECT id, a FROM @t WHERE n > 1
INSERT INTO @t (id, a, n) SELECT g, 'a' || g, g FROM generate_series(1, 5) g
INSERT INTO @s.@inner (id) VALUES (1), (2)
? SELECT * FROM @t WHERE id = 2
? SELECT * FROM @s.@inner WHERE id = 2
! INSERT INTO @v (id) VALUES (90001)
-- kind: INSERT between changes of tables
INSERT INTO @t (id, n) VALUES ({n}, {k})
-- kind: CREATE TABLE
CREATE TABLE @t{n} (id INT PRIMARY KEY, g INT GENERATED ALWAYS AS (id + 1) STORED)
INSERT INTO @t{n} (id) VALUES (1)
-- kind: CREATE UNLOGGED TABLE
CREATE UNLOGGED TABLE @t{n} (id INT)
INSERT INTO @t{n} (id) VALUES (1)
-- kind: CREATE TABLE AS
CREATE TABLE @t{n} AS SELECT * FROM @t
-- kind: CREATE TABLE AS that fails
CREATE TABLE @t{n} AS SELECT 10 / (4 - id) AS n FROM @t
-- kind: SELECT INTO
SELECT id, a INTO @t{n} FROM @t
-- kind: CREATE TABLE LIKE
CREATE TABLE @like (LIKE @t INCLUDING ALL)
INSERT INTO @like (id) VALUES ({k})
! INSERT INTO @like (id) VALUES (90001), (90001)
-- kind: CREATE TABLE INHERITS
CREATE TABLE @heir (more INT) INHERITS (@t)
INSERT INTO @heir (id, more) VALUES ({n}, 1)
-- kind: partitions
CREATE TABLE @whole (id INT) PARTITION BY RANGE (id)
CREATE TABLE @part PARTITION OF @whole FOR VALUES FROM (0) TO (100)
INSERT INTO @whole (id) VALUES ({k})
! INSERT INTO @whole (id) VALUES (5); SELECT * FROM @part
-- kind: CREATE TEMP TABLE
CREATE TEMP TABLE @temp{n} (id INT PRIMARY KEY)
INSERT INTO @temp{n} (id) VALUES ({n})
INSERT INTO @t (id) SELECT id FROM @temp{n}
-- kind: temporary table that hides another
CREATE TEMP TABLE @t (id INT)
INSERT INTO @t (id) VALUES ({n})
DROP TABLE pg_temp.@t
-- kind: DROP TABLE and CREATE TABLE
DROP TABLE @t CASCADE
CREATE TABLE @t (id INT PRIMARY KEY, n INT, a TEXT)
INSERT INTO @t (id, n) VALUES (2, 2)
-- kind: DROP of a new table
CREATE TABLE @t{n} (id SERIAL PRIMARY KEY)
INSERT INTO @t{n} DEFAULT VALUES
DROP TABLE @t{n}
-- kind: DROP TABLE after INSERT
INSERT INTO @s.@inner (id) VALUES ({n})
DROP TABLE @s.@inner
-- kind: RENAME TO
ALTER TABLE @t RENAME TO @t{n}
CREATE TABLE @t (id INT, a TEXT, n INT)
-- kind: SET SCHEMA
ALTER TABLE @t SET SCHEMA @s
? SELECT * FROM @s.@t WHERE id = 2
-- kind: CREATE SCHEMA
CREATE SCHEMA @s{n} CREATE TABLE @first (id INT)
-- kind: DROP SCHEMA
DROP SCHEMA @s CASCADE
-- kind: CREATE VIEW
CREATE VIEW @v{n} (k, total) AS SELECT n, count(*) FROM @t GROUP BY n
-- kind: CREATE OR REPLACE VIEW
CREATE OR REPLACE VIEW @v AS SELECT id, a FROM @t WHERE id > {k} WITH CHECK OPTION
-- kind: DROP VIEW
DROP VIEW @v
-- kind: UPDATE through a view
UPDATE @v SET a = 'v{n}'
-- kind: materialized view
CREATE MATERIALIZED VIEW @m AS SELECT id, n FROM @t
INSERT INTO @t (id) VALUES ({n})
REFRESH MATERIALIZED VIEW @m
! DELETE FROM @t; REFRESH MATERIALIZED VIEW @m; SELECT * FROM @m
-- kind: DROP MATERIALIZED VIEW
CREATE MATERIALIZED VIEW @m{n} AS SELECT id FROM @t WITH NO DATA
DROP MATERIALIZED VIEW @m{n}
-- alone: COMMENT
COMMENT ON TABLE @t IS '@t {n}'
COMMENT ON COLUMN @t.a IS '@t.a {n}'
COMMENT ON VIEW @v IS '@v {n}'
COMMENT ON SCHEMA @s IS '@s {n}'
? SELECT obj_description('@t'::regclass), col_description('@t'::regclass, 2)
-- alone: COMMENT IS NULL
COMMENT ON TABLE @t IS '@t {n}'
COMMENT ON TABLE @t IS NULL
-- alone: COMMENT and RENAME
CREATE TABLE @t{n} (id INT)
COMMENT ON TABLE @t{n} IS '@t{n}'
ALTER TABLE @t{n} RENAME TO @u{n}
-- kind: CREATE TENANT
CREATE TENANT @tenant
! CREATE TENANT @tenant
-- kind: DROP TENANT
CREATE TENANT @tenant{n}
CREATE TABLE tenant_@tenant{n}.@owned (id INT)
DROP TENANT @tenant{n}
-- kind: LOCK and NOTIFY
LOCK TABLE @t
NOTIFY @channel
