-- setup
CREATE TABLE @i (id INT, a TEXT, n INT, j JSONB)
CREATE INDEX @i_id ON @i (id)
INSERT INTO @i (id, a, n, j) SELECT g, 'Word' || g, g % 4, ('{"k": ' || g % 2 || '}')::jsonb FROM generate_series(1, 8) g
? SELECT * FROM @i WHERE id = 2
? SELECT id FROM @i WHERE n = 1
? SELECT id FROM @i WHERE n = 1 AND a > 'Word2'
? SELECT id FROM @i WHERE a = 'Word3'
? SELECT id FROM @i WHERE lower(a) = 'word3'
? SELECT id FROM @i WHERE j @> '{"k": 1}'
? SELECT n FROM @i ORDER BY n DESC LIMIT 2
! INSERT INTO @i (id, a) VALUES (3, 'Word3')
! INSERT INTO @i (id, a) VALUES (90001, 'WORD3')
! INSERT INTO @i (id) VALUES (NULL), (NULL)
-- kind: writes between changes of indexes
INSERT INTO @i (id, a, n, j) VALUES ({n}, 'Word{n}', 1, '{"k": 1}')
UPDATE @i SET n = {k}, j = '{"k": 1}' WHERE id = {k}
DELETE FROM @i WHERE id = {k}
-- kind: CREATE INDEX
CREATE INDEX @i_n ON @i (n DESC, a) INCLUDE (id)
-- kind: CREATE INDEX CONCURRENTLY
CREATE INDEX CONCURRENTLY IF NOT EXISTS @i_a ON @i (a)
-- kind: CREATE UNIQUE INDEX
CREATE UNIQUE INDEX @i_unique ON @i (a)
-- kind: CREATE UNIQUE INDEX that fails
CREATE UNIQUE INDEX @i_fails ON @i (n)
-- kind: CREATE UNIQUE INDEX after DELETE
INSERT INTO @i (id, a) VALUES (1, 'twin{n}')
DELETE FROM @i WHERE a LIKE 'twin%'
CREATE UNIQUE INDEX @i_late ON @i (id)
-- kind: NULLS NOT DISTINCT
CREATE UNIQUE INDEX @i_nulls ON @i (id) NULLS NOT DISTINCT
-- kind: partial index
CREATE UNIQUE INDEX @i_part ON @i (a) WHERE n = 3
INSERT INTO @i (id, a, n) VALUES ({n}, 'Word3', 0)
-- kind: index of an expression
CREATE UNIQUE INDEX @i_lower ON @i (lower(a))
-- kind: GIN index
CREATE INDEX @i_gin ON @i USING gin (j)
-- kind: hash index
CREATE INDEX @i_hash ON @i USING hash (a)
-- kind: BRIN index
CREATE INDEX @i_brin ON @i USING brin (n)
-- kind: DROP INDEX
DROP INDEX @i_id
-- kind: DROP of a unique index
CREATE UNIQUE INDEX @i{n} ON @i (a)
DROP INDEX @i{n}
INSERT INTO @i (id, a) VALUES ({n}, 'Word3')
-- kind: RENAME INDEX
ALTER INDEX @i_id RENAME TO @i{n}
