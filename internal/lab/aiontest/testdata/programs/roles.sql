-- setup
CREATE ROLE @user
CREATE ROLE @group
CREATE TABLE @secret (id INT, a TEXT)
INSERT INTO @secret (id, a) VALUES (1, 'a'), (2, 'b')
GRANT INSERT ON @secret TO @user
GRANT SELECT ON @secret TO @group
? SELECT has_table_privilege('@user', '@secret', 'SELECT'), has_table_privilege('@user', '@secret', 'INSERT')
? SELECT pg_has_role('@user', '@group', 'MEMBER')
! SET LOCAL ROLE @user; SELECT * FROM @secret
! SET LOCAL ROLE @user; INSERT INTO @secret (id) VALUES (3)
! SET LOCAL ROLE @group; SELECT * FROM @secret
-- kind: CREATE ROLE
CREATE ROLE @role{n} LOGIN CREATEDB CONNECTION LIMIT 3 PASSWORD 'An0ther-long-word'
-- kind: ALTER ROLE
ALTER ROLE @user NOINHERIT CREATEROLE VALID UNTIL '2100-01-01'
-- kind: RENAME ROLE
ALTER ROLE @group RENAME TO @team
! SET LOCAL ROLE @team; SELECT * FROM @secret
-- kind: DROP ROLE
REVOKE ALL ON @secret FROM @user
DROP ROLE @user
CREATE ROLE @user
-- kind: GRANT
GRANT SELECT, UPDATE ON @secret TO @user WITH GRANT OPTION
-- kind: GRANT on a schema
CREATE SCHEMA @area
CREATE TABLE @area.@inside (id INT)
GRANT USAGE ON SCHEMA @area TO @user
GRANT SELECT ON ALL TABLES IN SCHEMA @area TO @user
! SET LOCAL ROLE @user; SELECT * FROM @area.@inside
-- kind: GRANT on a function
CREATE FUNCTION @allowed() RETURNS INT AS 'SELECT 1' LANGUAGE sql
GRANT EXECUTE ON FUNCTION @allowed() TO @user
! SET LOCAL ROLE @user; SELECT @allowed()
-- kind: GRANT of a role
GRANT @group TO @user
-- kind: REVOKE
REVOKE INSERT ON @secret FROM @user
-- kind: REVOKE of a role
GRANT @group TO @user
REVOKE @group FROM @user
-- kind: RENAME of a table with grants
ALTER TABLE @secret RENAME TO @hidden
! SET LOCAL ROLE @group; SELECT * FROM @hidden
-- kind: DROP of a table with grants
DROP TABLE @secret
CREATE TABLE @secret (id INT, a TEXT)
-- kind: reuse of a table's name after DROP ROLE
ALTER TABLE @secret RENAME TO @former{n}
CREATE ROLE @passing{n}
DROP ROLE @passing{n}
CREATE TABLE @secret (id INT, a TEXT)
-- kind: reuse of a schema's name
CREATE SCHEMA @again
GRANT USAGE, CREATE ON SCHEMA @again TO @user
DROP SCHEMA @again
CREATE SCHEMA @again
? SELECT has_schema_privilege('@user', '@again', 'CREATE')
! SET LOCAL ROLE @user; CREATE TABLE @again.@made (id INT)
-- kind: REASSIGN OWNED
REASSIGN OWNED BY @user TO @group
-- kind: DROP OWNED
DROP OWNED BY @user
-- kind: CREATE POLICY
CREATE POLICY @policy ON @secret USING (id = {k})
! DROP POLICY @policy ON @secret
-- kind: ALTER POLICY
CREATE POLICY @policy{n} ON @secret USING (id = 1)
ALTER POLICY @policy{n} ON @secret USING (id = 2)
ALTER POLICY @policy{n} ON @secret RENAME TO @stance{n}
-- kind: DROP POLICY
CREATE POLICY @policy{n} ON @secret USING (id = 1)
DROP POLICY @policy{n} ON @secret
-- kind: ROW LEVEL SECURITY
ALTER TABLE @secret ENABLE ROW LEVEL SECURITY
CREATE POLICY @rows ON @secret USING (id = 1)
-- kind: ROW LEVEL SECURITY without a policy
ALTER TABLE @secret ENABLE ROW LEVEL SECURITY
ALTER TABLE @secret FORCE ROW LEVEL SECURITY
-- kind: DISABLE ROW LEVEL SECURITY
ALTER TABLE @secret DISABLE ROW LEVEL SECURITY
