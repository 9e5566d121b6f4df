-- setup
CREATE TABLE @people (id INT PRIMARY KEY, a TEXT, name TEXT)
CREATE TABLE @edges (source_id INT NOT NULL, target_id INT NOT NULL, note TEXT, w INT)
INSERT INTO @people (id, name) SELECT g, 'p' || g FROM generate_series(1, 8) g
INSERT INTO @edges (source_id, target_id, w) VALUES (1, 2, 1), (2, 3, 2)
CREATE NODE LABEL @person ON @people
CREATE EDGE LABEL @knows ON @edges SOURCE @person TARGET @person
INSERT INTO @edges (source_id, target_id, w) VALUES (3, 4, 3), (1, 5, 4)
? MATCH (a:@person)-[e:@knows]->(b:@person) RETURN a.id, e.w, b.name
? MATCH (a:@person {id: 1})-[:@knows]->(b:@person) RETURN b.id <=> MATCH (a:@person)-[e:@knows]->(b:@person) WHERE a.id + 0 = 1 RETURN b.id
? MATCH (a:@person {id: 3})<-[:@knows]-(b:@person) RETURN b.id <=> MATCH (b:@person)-[e:@knows]->(a:@person) WHERE a.id + 0 = 3 RETURN b.id
? MATCH (a:@person {id: 1})-[:@knows*1..3]->(b:@person) RETURN b.id
? MATCH (a:@person)-[:@knows]->(b:@person) RETURN count(*)
? SELECT * FROM graph_neighbors('@knows', 1)
-- kind: INSERT of edges
INSERT INTO @edges (source_id, target_id, w) VALUES ({k}, {k}, {n}), (1, {k}, {n})
-- kind: UPDATE of edges
UPDATE @edges SET target_id = {k} WHERE source_id = 1
-- kind: DELETE of edges
DELETE FROM @edges WHERE source_id = 1 AND target_id < 4 OR source_id = {k}
-- kind: TRUNCATE of edges
TRUNCATE @edges
INSERT INTO @edges (source_id, target_id) VALUES (1, {k})
-- kind: COPY of edges
COPY @edges (source_id, target_id) FROM STDIN <<< 1	{k}; {k}	3
-- kind: DROP COLUMN of edges
-- The column lies behind the keys. If the keys move, a running AionDB shows later edges between the wrong nodes.
ALTER TABLE @edges DROP COLUMN note
INSERT INTO @edges (source_id, target_id) VALUES (1, {k})
-- kind: DROP COLUMN of nodes
ALTER TABLE @people DROP COLUMN a
-- kind: Cypher CREATE
CREATE (:@person {id: {n}, name: 'new'})-[:@knows {w: {n}}]->(:@person {id: {n}00, name: 'newer'})
-- kind: Cypher CREATE with new labels
CREATE (:@city {name: 'c{n}'})-[:@near {km: {k}}]->(:@city {name: 'd{n}'})
? MATCH (a:@city)-[e:@near]->(b:@city) RETURN a.name, e.km, b.name
-- kind: Cypher SET
MATCH (a:@person {id: {k}}) SET a.name = 's{n}'
-- kind: Cypher SET of a new property
MATCH (a:@person {id: 2}) SET a.age = {n}
-- kind: Cypher MERGE
MERGE (a:@person {id: {n}}) ON CREATE SET a.name = 'merged'
-- kind: Cypher DELETE
MATCH (a:@person {id: 2})-[e:@knows]->(b:@person) DELETE e
-- kind: Cypher DETACH DELETE
MATCH (a:@person {id: {k}}) DETACH DELETE a
-- kind: CREATE EDGE LABEL with keys
CREATE TABLE @links (id INT PRIMARY KEY, x INT, y INT)
CREATE EDGE LABEL @link ON @links SOURCE @person KEY (x) TARGET @person KEY (y)
INSERT INTO @links (id, x, y) VALUES ({n}, 1, {k})
? MATCH (a:@person {id: 1})-[:@link]->(b:@person) RETURN b.id
-- kind: DROP EDGE LABEL and CREATE EDGE LABEL
DROP EDGE LABEL @knows
INSERT INTO @edges (source_id, target_id) VALUES (1, {k})
CREATE EDGE LABEL @knows ON @edges SOURCE @person TARGET @person
-- kind: DROP NODE LABEL
DROP EDGE LABEL @knows
DROP NODE LABEL @person
-- kind: DROP of a table with a label
DROP TABLE @edges CASCADE
