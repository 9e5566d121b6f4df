-- setup
CREATE TABLE @plain (id INT, a TEXT)
-- kind: INSERT between changes of the server
INSERT INTO @plain (id) VALUES ({n})
-- forgotten: CREATE DATABASE
CREATE DATABASE @lost{n}
? SELECT datname FROM pg_database WHERE datname LIKE '@lost%'
-- forgotten: CREATE EXTENSION
CREATE EXTENSION IF NOT EXISTS "uuid-ossp"
? SELECT extname FROM pg_extension
-- forgotten: large object
SELECT lo_from_bytea(0, 'bytes')
? SELECT count(*) FROM pg_largeobject_metadata
-- kind: ALTER SYSTEM
ALTER SYSTEM SET work_mem = '{n}MB'
? SHOW work_mem
-- kind: ALTER ROLE SET
CREATE ROLE @setter
ALTER ROLE @setter SET work_mem = '8MB'
? SELECT rolconfig FROM pg_roles WHERE rolname = '@setter'
-- kind: PREPARE TRANSACTION
BEGIN
INSERT INTO @plain (id) VALUES ({n})
PREPARE TRANSACTION '@lost{n}'
COMMIT PREPARED '@lost{n}'
-- kind: table options
CREATE TABLE @tuned (id INT)
ALTER TABLE @tuned SET (fillfactor = 50)
? SELECT reloptions FROM pg_class WHERE relname = '@tuned'
-- kind: SET UNLOGGED
CREATE TABLE @loose (id INT)
ALTER TABLE @loose SET UNLOGGED
? SELECT relpersistence FROM pg_class WHERE relname = '@loose'
-- forgotten: typed table
CREATE TYPE @shape AS (x INT)
CREATE TABLE @shaped OF @shape
! ALTER TABLE @shaped ADD COLUMN y INT
! DROP TYPE @shape
-- kind: CREATE AGGREGATE
CREATE AGGREGATE @total (INT) (sfunc = int4pl, stype = INT, initcond = '0')
? SELECT @total(g) FROM generate_series(1, 3) g
! DROP AGGREGATE @total (INT)
-- kind: CREATE STATISTICS
CREATE STATISTICS @stats ON id, a FROM @plain
? SELECT stxname FROM pg_statistic_ext WHERE stxname = '@stats'
-- forgotten: CREATE TEXT SEARCH
CREATE TEXT SEARCH CONFIGURATION @words{n} (copy = english)
? SELECT cfgname FROM pg_ts_config WHERE cfgname LIKE '@words%'
-- kind: SECURITY LABEL
SECURITY LABEL ON TABLE @plain IS '@label'
? SELECT label FROM pg_seclabel WHERE label = '@label'
