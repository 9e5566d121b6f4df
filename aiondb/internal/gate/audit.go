package gate

import (
	"fmt"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/reach"
)

// anyTable stands for all tables among the suspects.
const anyTable = ""

// audit is a query that counts the values of another type in a key. It runs before the commit, where the gate cannot
// add a cast: after dynamic Cypher, and when a column becomes a key.
type audit struct{ count, refusal string }

// auditCode passes over a table that the session cannot read. It writes nothing, so its savepoint needs no tracking.
// EXECUTE keeps the variables of a client's block from hiding a column. AionDB has no name for 42501.
const auditCode = ` IF aiondb_ha_wrong = 0 THEN SAVEPOINT aiondb_ha_audit; BEGIN EXECUTE %s INTO aiondb_ha_wrong;
EXCEPTION WHEN undefined_table OR undefined_column OR SQLSTATE '42501' THEN ROLLBACK TO aiondb_ha_audit; END;
RELEASE SAVEPOINT aiondb_ha_audit; END IF;`

// auditBlock returns a block that runs audits, and then the statements for their result.
func auditBlock(sound, damaged string, audits ...audit) string {
	var code strings.Builder
	for _, a := range audits {
		fmt.Fprintf(&code, auditCode, "'"+strings.ReplaceAll(a.count, "'", "''")+"'")
	}
	return fmt.Sprintf(" DECLARE aiondb_ha_wrong BIGINT := 0; BEGIN%s IF aiondb_ha_wrong = 0 THEN %s ELSE %s END IF; END;",
		&code, sound, damaged)
}

// statement returns a DO statement that fails with stateRaised if the key is damaged.
func (a audit) statement() string {
	return doStatement(auditBlock("NULL;", "RAISE EXCEPTION 'a key is damaged';", a))
}

// auditing is stepping for a handler that covers the whole block. It commits where the handler can take a duplicate
// key, but leaves a damaged key uncommitted, for the audit after the block.
func auditing(audits []audit) rewrite {
	return rewrite{leave: auditBlock(stepping.leave, "NULL;", audits...), handle: stepping.handle}
}

const stateRaised = "P0001"

func (d *drafts) suspect(table string) { d.suspects = append(d.suspects, table) }

// noteDynamic suspects all tables if a statement may run Cypher through EXECUTE, the only way that procedural code has.
func (r *review) noteDynamic() {
	t := r.t
	quoted := func() bool {
		return slices.ContainsFunc(t, func(token string) bool { return len(token) > 1 && reach.MayBeCypher(token) })
	}
	if t[0] == "create" && t.has("function") {
		r.cypher = r.cypher || quoted()
	} else if !slices.Contains(defining, t[0]) || t.has("select") {
		if r.cypher || t.footprint(r.catalog).defines && (r.catalog.Cypher || quoted()) {
			r.suspect(anyTable)
		}
	}
}

// audits returns the audits of the text that was reviewed last.
func (d *drafts) audits(catalog *reach.Snapshot) (all []audit) {
	if d.suspects == nil {
		return nil
	}
	quote := func(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
	for _, l := range (&review{drafts: d, catalog: catalog}).allLabels() {
		if !slices.Contains(d.suspects, l.Table) && !slices.Contains(d.suspects, anyTable) {
			continue
		}
		table := strings.TrimPrefix(quote(l.Schema)+"."+quote(l.Table), `"".`)
		for _, c := range l.Columns {
			if _, typed := keyTypes[c.Type]; !typed || !c.Key {
				continue
			}
			column, to := quote(c.Name), strings.ToUpper(c.Type)
			wrong := fmt.Sprintf("pg_column_size(%s) <> %d", column, keyTypes[c.Type])
			if c.Type == "Text" {
				wrong = fmt.Sprintf("jsonb_typeof(to_jsonb(%s)) <> 'string' AND %[1]s IS NOT NULL", column)
			}
			all = append(all, audit{"SELECT count(*) FROM " + table + " WHERE " + wrong,
				fmt.Sprintf("the key %s of %s would have values of another type from Cypher, and then accept duplicates: "+
					"write CAST(value AS %s) in Cypher, and convert older values with UPDATE %[2]s SET %[1]s = CAST(%[1]s AS %[3]s)",
					column, table, to)})
		}
	}
	return all
}

// executeAudited runs a statement in a transaction, and keeps its answer. A finding of an audit fails the transaction.
func (q *requests) executeAudited(s statementRequest, f footprint) (result attempt, err error) {
	if f.role == selfGoverned && (f.mayEnd() || f.rewrite != rewrite{}) {
		result, err = q.executeBlock(s, f)
	} else {
		result, err = q.executeHeld(s)
	}
	for _, a := range q.drafts.audits(q.scheduler.catalog.Snapshot()) {
		if err != nil || result.failure != nil {
			break
		}
		if result.failure, err = q.own(s.kind, a.statement()); result.has(stateRaised) {
			result.failure = (&denial{stateUnsupported, a.refusal}).message()
		}
		if result.failure != nil {
			result.answer = nil
		}
	}
	return result, err
}

// sendAudited runs a statement in the client's transaction.
func (q *requests) sendAudited(s statementRequest, f footprint) error {
	if q.drafts.audits(q.scheduler.catalog.Snapshot()) == nil || q.answers.lastStatus() == 'E' {
		q.send(s.request, s.message)
		return nil
	}
	q.gate.cfg.Traffic.count(s.request)
	result, err := q.executeAudited(s, f)
	if err != nil {
		return err
	}
	return q.conclude(s, result)
}
