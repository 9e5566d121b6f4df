-- setup
CREATE TABLE @h (id INT PRIMARY KEY, code TEXT UNIQUE, a TEXT, j JSONB)
INSERT INTO @h (id, code, a, j) VALUES (1, 'c1', 'a', '{}'), (2, 'c2', 'b', '[]')
CREATE FUNCTION @pass() RETURNS trigger AS $$ BEGIN RETURN NEW; END $$ LANGUAGE plpgsql
CREATE TRIGGER @coded BEFORE UPDATE OF code ON @h FOR EACH ROW EXECUTE FUNCTION @pass()
? SELECT * FROM @h
? SELECT id FROM @h WHERE code = 'c1'
! INSERT INTO @h (id, code) VALUES (90001, 'probe'); SELECT id FROM @h WHERE code = 'probe'
-- kind: handled duplicate key
DO $$ BEGIN INSERT INTO @h (id, code) VALUES ({n}, 'c{n}'); INSERT INTO @h (id) VALUES (1); EXCEPTION WHEN others THEN UPDATE @h SET a = '{n}' WHERE id = 2; END $$
-- kind: handled error of DROP COLUMN
DO $$ BEGIN ALTER TABLE @h DROP COLUMN code; EXCEPTION WHEN others THEN NULL; END $$
-- kind: handled error of DROP COLUMN, and another definition
DO $$ BEGIN ALTER TABLE @h DROP COLUMN code; EXCEPTION WHEN others THEN ALTER TABLE @h ALTER COLUMN a SET DEFAULT '{n}'; END $$
-- kind: handled error of ADD COLUMN
DO $$ BEGIN ALTER TABLE @h ADD COLUMN a INT; EXCEPTION WHEN others THEN INSERT INTO @h (id) VALUES ({n}); END $$
-- kind: handled error of CREATE INDEX
DO $$ BEGIN UPDATE @h SET a = 'same'; CREATE UNIQUE INDEX @same{n} ON @h (a); EXCEPTION WHEN others THEN NULL; END $$
-- kind: handler in a function
CREATE OR REPLACE FUNCTION @try(k INT) RETURNS INT AS $$ BEGIN INSERT INTO @h (id) VALUES (k); RETURN 1 / 0; EXCEPTION WHEN others THEN RETURN 0; END $$ LANGUAGE plpgsql
SELECT @try({k})
-- kind: deep value
UPDATE @h SET j = (repeat('[', 120) || '{n}' || repeat(']', 120))::jsonb WHERE id = 1
-- kind: large value
INSERT INTO @h (id, a) VALUES ({n}, repeat('x{n}', 300000))
