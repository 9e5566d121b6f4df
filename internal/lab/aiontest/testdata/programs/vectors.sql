-- setup
CREATE TABLE @vec (id INT PRIMARY KEY, a TEXT, v VECTOR(3))
INSERT INTO @vec (id, v) VALUES (1, '[1,0,0]'), (2, '[2,1,0]'), (3, '[4,0,3]'), (4, '[8,5,1]'), (5, '[16,2,9]')
? SELECT l2_distance(v, '[0,0,0]') FROM @vec ORDER BY l2_distance(v, '[0,0,0]') LIMIT 3
? SELECT cosine_distance(v, '[1,1,1]') FROM @vec ORDER BY cosine_distance(v, '[1,1,1]') LIMIT 2
! INSERT INTO @vec (id, v) VALUES (90001, '[1,2]')
-- kind: INSERT of vectors
INSERT INTO @vec (id, v) VALUES ({n}, '[0.{n},{k},0.25]')
-- kind: UPDATE of vectors
UPDATE @vec SET v = '[0.{n},0,0]' WHERE id = {k}
-- kind: DELETE of vectors
DELETE FROM @vec WHERE id = {k}
-- kind: HNSW index
CREATE INDEX @vec_hnsw ON @vec USING hnsw (v)
DELETE FROM @vec WHERE id = 1
-- kind: HNSW index with options
CREATE INDEX @vec_cosine ON @vec USING hnsw (v vector_cosine_ops) WITH (m = 8, ef_construction = 32)
-- kind: IVFFlat index
CREATE INDEX @vec_flat ON @vec USING ivfflat (v vector_l2_ops) WITH (lists = 1)
-- kind: DROP of an HNSW index
CREATE INDEX @vec{n} ON @vec USING hnsw (v)
DROP INDEX @vec{n}
-- kind: DROP COLUMN before a vector
ALTER TABLE @vec DROP COLUMN a
-- kind: TRUNCATE of vectors
TRUNCATE @vec
INSERT INTO @vec (id, v) VALUES (1, '[{k},1,1]')
