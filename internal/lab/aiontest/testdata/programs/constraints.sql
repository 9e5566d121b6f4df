-- setup
CREATE TABLE @parent (id INT PRIMARY KEY, code INT, n INT, CONSTRAINT @small CHECK (n < 1000), CONSTRAINT @code UNIQUE (code))
CREATE TABLE @child (id INT, p INT, q INT, CONSTRAINT @fk FOREIGN KEY (p) REFERENCES @parent (id) ON DELETE CASCADE ON UPDATE CASCADE)
INSERT INTO @parent (id, code, n) SELECT g, g, g FROM generate_series(1, 8) g
INSERT INTO @child (id, p, q) SELECT g, g, 9 - g FROM generate_series(1, 6) g
? SELECT * FROM @parent WHERE code = 3
? SELECT * FROM @child WHERE id = 3
! INSERT INTO @parent (id, code) VALUES (90001, 3)
! INSERT INTO @parent (id, code) VALUES (3, 90001)
! INSERT INTO @parent (id, n) VALUES (90001, 5000)
! INSERT INTO @parent (id, n) VALUES (90001, -1)
! INSERT INTO @parent (id, n) VALUES (90001, 3)
! INSERT INTO @child (id, p) VALUES (90001, 90001)
! INSERT INTO @child (id, q) VALUES (3, 90001)
! DELETE FROM @parent WHERE id < 5; SELECT * FROM @child
-- kind: DELETE that cascades
DELETE FROM @parent WHERE id = {k}
-- kind: UPDATE that cascades
UPDATE @parent SET id = {n} WHERE id = {k}
-- kind: INSERT without a parent
INSERT INTO @child (id, p) VALUES ({n}, {k}), ({n}00, 0)
-- kind: TRUNCATE CASCADE
TRUNCATE @parent CASCADE
-- kind: ADD CHECK
ALTER TABLE @parent ADD CONSTRAINT @positive CHECK (n > 0)
-- kind: ADD CHECK NOT VALID
ALTER TABLE @parent ADD CONSTRAINT @large CHECK (n > 4) NOT VALID
ALTER TABLE @parent VALIDATE CONSTRAINT @large
-- kind: ADD UNIQUE
ALTER TABLE @parent ADD CONSTRAINT @once UNIQUE (n)
-- kind: ADD UNIQUE that fails
INSERT INTO @child (id, q) VALUES ({n}, 3), ({n}00, 3)
ALTER TABLE @child ADD UNIQUE (q)
-- kind: ADD UNIQUE USING INDEX
CREATE UNIQUE INDEX @ready ON @parent (n)
ALTER TABLE @parent ADD CONSTRAINT @taken UNIQUE USING INDEX @ready
-- kind: ADD PRIMARY KEY
ALTER TABLE @child ADD PRIMARY KEY (id)
-- kind: ADD FOREIGN KEY
ALTER TABLE @child ADD CONSTRAINT @other FOREIGN KEY (q) REFERENCES @parent (id) ON DELETE SET NULL
-- kind: deferred FOREIGN KEY
CREATE TABLE IF NOT EXISTS @late (p INT REFERENCES @parent (id) DEFERRABLE INITIALLY DEFERRED)
INSERT INTO @late (p) VALUES ({k})
INSERT INTO @late (p) VALUES (0)
! INSERT INTO @late (p) VALUES (0)
-- kind: DROP CHECK
ALTER TABLE @parent DROP CONSTRAINT @small
-- kind: DROP UNIQUE
ALTER TABLE @parent DROP CONSTRAINT @code
INSERT INTO @parent (id, code) VALUES ({n}, 3)
-- kind: DROP PRIMARY KEY
ALTER TABLE @parent DROP CONSTRAINT @parent_pkey CASCADE
INSERT INTO @parent (id) VALUES (3)
-- kind: DROP CONSTRAINT and ADD CONSTRAINT
ALTER TABLE @parent DROP CONSTRAINT @code
ALTER TABLE @parent ADD CONSTRAINT @code UNIQUE (code, n)
-- kind: DROP INDEX of a constraint
DROP INDEX @code
-- kind: DROP FOREIGN KEY
ALTER TABLE @child DROP CONSTRAINT IF EXISTS @fk
-- kind: RENAME CONSTRAINT
ALTER TABLE @parent RENAME CONSTRAINT @small TO @tiny
ALTER TABLE @parent RENAME CONSTRAINT @code TO @cipher
-- kind: DROP COLUMN with constraints
ALTER TABLE @parent DROP COLUMN code
-- kind: RENAME of a parent
ALTER TABLE @parent RENAME TO @elder
! DELETE FROM @elder; SELECT * FROM @child
-- kind: DROP TABLE CASCADE
DROP TABLE @parent CASCADE
