package aiondb

// Traffic is what SQL clients have done at a node since its start.
type Traffic struct {
	// Connections counts all, and Active the open ones.
	Connections, Active int64
	// Queries counts simple queries, and executions in the extended protocol.
	Queries int64
	// Logins and FailedLogins count the outcomes. RefusedLogins is the part of the latter with a wrong role or password.
	Logins, FailedLogins, RefusedLogins int64
}

// Traffic returns the present counts.
func (db *DB) Traffic() Traffic {
	t := &db.traffic
	return Traffic{Connections: t.Connections.Load(), Active: t.Active.Load(), Queries: t.Queries.Load(),
		Logins: t.Logins.Load(), FailedLogins: t.FailedLogins.Load(), RefusedLogins: t.RefusedLogins.Load()}
}
