package postgres

import (
	"context"
	"maps"
	"slices"
)

// ownConfiguration lists what a failover would change for clients, as names and values:
//
//   - the settings in the files, whether they are in effect yet or not, unless the node overrides them;
//   - the limits in effect, which a node may have raised, and checksums, which are no setting;
//   - the rules of pg_hba.conf and pg_ident.conf, without those that the nodes add for themselves.
const ownConfiguration = `SELECT DISTINCT ON (lower(name)) lower(name), setting FROM pg_file_settings
	WHERE (lower(name) NOT IN (SELECT lower(name) FROM pg_settings WHERE source IN ('command line', 'override'))
		OR lower(name) = 'shared_preload_libraries') AND lower(name) NOT IN ('wal_retrieve_retry_interval',
		'wal_receiver_timeout') ORDER BY lower(name), seqno DESC;
SELECT name, setting FROM pg_settings WHERE name IN ('max_connections', 'max_worker_processes', 'max_wal_senders',
	'max_prepared_transactions', 'max_locks_per_transaction', 'data_checksums');
SELECT 'pg_hba.conf', ROW(type, database, user_name, address, netmask, auth_method, options)::text
	FROM pg_hba_file_rules WHERE options IS DISTINCT FROM '{map=aiondb_ha}' ORDER BY line_number;
SELECT 'pg_ident.conf', ROW(map_name, sys_name, pg_username)::text FROM pg_ident_file_mappings
	WHERE map_name <> 'aiondb_ha' ORDER BY line_number`

// compare returns the names of the settings and files that differ on the primary. If a server does not answer, there
// are none. Values may be secret.
func (m *monitor) compare(t target) []string {
	ctx, cancel := context.WithTimeout(t.current, reviewPatience)
	defer cancel()
	own, err := m.db.chores.query(ctx, reviewPatience, ownConfiguration)
	if err != nil {
		return nil
	}
	theirs, err := m.db.server.askPeer(ctx, t.peer(), ownConfiguration)
	if err != nil {
		return nil
	}
	return differingNames(own, theirs)
}

// differingNames returns the sorted names whose rows differ in two results of ownConfiguration.
func differingNames(own, theirs [][]string) []string {
	values := map[string][2][]string{}
	for side, rows := range [2][][]string{own, theirs} {
		for _, row := range rows {
			if len(row) == 2 && row[0] != "" { // a line with a syntax error has no name
				both := values[row[0]]
				both[side] = append(both[side], row[1])
				values[row[0]] = both
			}
		}
	}
	maps.DeleteFunc(values, func(_ string, both [2][]string) bool { return slices.Equal(both[0], both[1]) })
	return slices.Sorted(maps.Keys(values))
}
