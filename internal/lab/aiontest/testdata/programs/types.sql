-- setup
CREATE TYPE @mood AS ENUM ('sad', 'glad')
CREATE TYPE @pair AS (x INT, y TEXT)
CREATE DOMAIN @digit AS INT CONSTRAINT @below CHECK (VALUE < 10)
CREATE TABLE @typed (m @mood, p @pair, d @digit)
INSERT INTO @typed (m, p, d) VALUES ('sad', ROW(1, 'y'), 1)
? SELECT 'sad'::@mood
? SELECT 'calm'::@mood
? SELECT ROW(1, 'y')::@pair
? SELECT 11::@digit
? SELECT 0::@digit
? SELECT NULL::@digit
! INSERT INTO @typed (m) VALUES ('calm') RETURNING *
! INSERT INTO @typed (d) VALUES (11)
-- kind: INSERT of defined types
INSERT INTO @typed (m, p, d) VALUES ('glad', ROW({k}, 'y'), {k})
-- kind: ADD VALUE
ALTER TYPE @mood ADD VALUE 'calm' BEFORE 'glad'
-- kind: RENAME VALUE
ALTER TYPE @mood RENAME VALUE 'sad' TO 'calm'
-- kind: RENAME TYPE
ALTER TYPE @mood RENAME TO @temper
? SELECT 'glad'::@temper
-- kind: ADD ATTRIBUTE
ALTER TYPE @pair ADD ATTRIBUTE z INT
-- kind: DROP ATTRIBUTE
ALTER TYPE @pair DROP ATTRIBUTE y
-- kind: RENAME ATTRIBUTE
ALTER TYPE @pair RENAME ATTRIBUTE x TO w
-- kind: DROP TYPE
DROP TYPE @mood CASCADE
-- kind: range type
CREATE TYPE @span AS RANGE (subtype = INT)
? SELECT '[1,2)'::@span
-- kind: shell type
CREATE TYPE @shell
-- kind: ALTER DOMAIN ADD CONSTRAINT
ALTER DOMAIN @digit ADD CONSTRAINT @above CHECK (VALUE > 0)
-- kind: ALTER DOMAIN DROP CONSTRAINT
ALTER DOMAIN @digit DROP CONSTRAINT @below
-- kind: ALTER DOMAIN SET
ALTER DOMAIN @digit SET DEFAULT {k}
ALTER DOMAIN @digit SET NOT NULL
-- kind: RENAME DOMAIN
ALTER DOMAIN @digit RENAME TO @figure
? SELECT 11::@figure
-- kind: DROP DOMAIN
DROP DOMAIN @digit CASCADE
-- kind: CREATE CAST
CREATE CAST (@mood AS @pair) WITH INOUT
! DROP CAST (@mood AS @pair)
-- kind: DROP CAST
CREATE CAST (@pair AS @mood) WITH INOUT
DROP CAST (@pair AS @mood)
! DROP CAST (@pair AS @mood)
