package main

import (
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/lab/aionfiles"
)

// statements has the forms that the stand-in knows, by name.
var statements = map[string]*regexp.Regexp{
	"insert": regexp.MustCompile(`^INSERT INTO (\w+) \((.*?)\) VALUES \((.*?)\)(?: RETURNING \w+)?$`),
	"select": regexp.MustCompile(`^SELECT ([\w, ]+?)(?: \|\| '')? FROM (?:public\.)?(\w+)` +
		`(?: WHERE (\w+) = (.*?)(?: LIMIT 1)?)?$`),
	"update": regexp.MustCompile(`^UPDATE (\w+) SET value = (.*) WHERE key = (.*)$`),
	"create": regexp.MustCompile(`^CREATE TABLE (IF NOT EXISTS )?(\w+) \((.*)\)$`),
	"alter":  regexp.MustCompile(`^ALTER TABLE (\w+) (ADD|DROP) COLUMN (\w+)`),
	"role":   regexp.MustCompile(`^(?:CREATE|ALTER) ROLE (\w+) .*PASSWORD (.*)$`),
	"label":  regexp.MustCompile(`^CREATE \w+ LABEL (\w+) ON (\w+)`),
	"match":  regexp.MustCompile(`^MATCH .*\[:(\w+)\]`),
	"roles": regexp.MustCompile(`^SELECT rolname FROM pg_catalog.pg_roles WHERE ` +
		`(?:lower\(rolname\) = '(.*)'|rolcanlogin .*) LIMIT 1$`),
	"all roles": regexp.MustCompile(`^SELECT rolname FROM pg_catalog.pg_roles WHERE rolname <> `),
	"drop role": regexp.MustCompile(`^DROP ROLE IF EXISTS (\w+)$`),
	"id":        regexp.MustCompile(`^SELECT pg_catalog\.txid_current\(\)$`),
	"setval":    regexp.MustCompile(`^SELECT setval\('(\w+)_id_seq', (\d+)\)$`),
	"control": regexp.MustCompile(`^(BEGIN|COMMIT|ROLLBACK TO|ROLLBACK|SAVEPOINT|RELEASE|CHECKPOINT|CREATE EXTENSION|` +
		`SELECT$|SET default_transaction) ?(\w*)`),
}

// execute returns the rows of a statement, or the SQLSTATE of its error. The caller holds mu.
func (s *session) execute(statement string) (rows [][]string, state string) {
	for name, form := range statements {
		if m := form.FindStringSubmatch(strings.ReplaceAll(statement, `"`, "")); m == nil {
			continue
		} else if name == "control" {
			return nil, s.control(m[1], m[2])
		} else if rows, state, known := s.query(name, m); known {
			return rows, state
		} else {
			return nil, s.change(name, m)
		}
	}
	return nil, "42601"
}

func (s *session) control(word, name string) (state string) {
	switch word {
	case "BEGIN", "COMMIT":
		if s.explicit = word == "BEGIN"; s.hasKeyOf(s.open) {
			return "23505"
		}
	case "ROLLBACK":
		s.rollBack()
	case "SAVEPOINT":
		s.begin(s.open)
		s.open.savepoints = append(s.open.savepoints, savepoint{name, maps.Clone(s.open.rows)})
	case "ROLLBACK TO", "RELEASE":
		for i, p := range slices.Backward(s.open.savepoints) {
			if p.name != name {
				continue
			}
			if s.open.savepoints = s.open.savepoints[:i]; word == "ROLLBACK TO" {
				s.open.rows, s.open.savepoints = maps.Clone(p.rows), append(s.open.savepoints, p)
			}
			return ""
		}
		return "3B001"
	case "SET default_transaction":
		s.readOnly = true
	case "CHECKPOINT":
		if s.active > 0 {
			return "XX000"
		}
		s.checkpoint()
	}
	return ""
}

func (s *session) rollBack() {
	if s.open.id != 0 {
		must(s.rowLog.Append(aionfiles.Abort, s.open.id, nil))
	}
	s.open.rows, s.open.catalog, s.explicit = nil, nil, false
}

// under returns the entries with a prefix, without it.
func (e entries) under(prefix string) entries {
	found := entries{}
	for key, values := range e {
		if rest, ok := strings.CutPrefix(key, prefix); ok {
			found[rest] = values
		}
	}
	return found
}

func unquote(s string) string { return strings.ReplaceAll(strings.Trim(s, "'"), "''", "'") }

func (s *session) query(name string, m []string) (rows [][]string, state string, known bool) {
	switch name {
	case "select":
		rows, state = s.selectRows(m[2], strings.Split(m[1], ", "), m[3], unquote(m[4]))
	case "update":
		if rows, state = s.selectRows(m[1], []string{"key"}, "key", unquote(m[3])); len(rows) > 0 {
			s.write(s.open, tableKey(m[1])+"/"+rows[0][0], []string{rows[0][0], unquote(m[2])})
		}
	case "match":
		if label := s.catalog["label "+m[1]]; label != nil && !s.staleEdges {
			rows, state = s.selectRows(label[0], []string{"source_id"}, "", "")
		}
	case "roles":
		for role := range s.catalog.under("role ") {
			if role == m[1] || m[1] == "" && !strings.HasPrefix(role, "aiondb_ha_") {
				rows = [][]string{{role}}
			}
		}
	case "all roles":
		for role, password := range s.catalog.under("role ") {
			if password != nil {
				rows = append(rows, []string{role})
			}
		}
	case "id":
		s.begin(s.open)
		rows = [][]string{{strconv.FormatUint(s.open.id, 10)}}
	default:
		return nil, "", false
	}
	return rows, state, true
}

// selectRows can compare only the first column, which is the key.
func (s *session) selectRows(table string, wanted []string, where, key string) (rows [][]string, state string) {
	columns, found := s.catalog["table "+table], entries{}
	if where == "" {
		found = s.rows.under(tableKey(table) + "/")
	} else if values := s.rows[tableKey(table)+"/"+key]; values != nil {
		found[key] = values
	}
	if slices.ContainsFunc(wanted, func(column string) bool { return !slices.Contains(columns, column) }) {
		return nil, "42P01"
	}
	for _, values := range found {
		values = append(slices.Clone(values), make([]string, len(columns))...)
		var row []string
		for _, column := range wanted {
			row = append(row, values[slices.Index(columns, column)])
		}
		rows = append(rows, row)
	}
	return rows, ""
}

func (s *session) next(table string) string {
	key := "sequence " + table
	last, _ := strconv.Atoi(slices.Concat(s.open.catalog[key], s.catalog[key])[0])
	s.open.catalog[key] = []string{strconv.Itoa(last + 1)}
	return strconv.Itoa(last + 1)
}

func (s *session) change(name string, m []string) (state string) {
	if s.readOnly {
		return "55000"
	}
	switch name {
	case "insert":
		return s.insert(m[1], strings.Split(m[2], ", "), strings.Split(m[3], "), ("))
	case "create":
		if s.catalog["table "+m[2]] != nil {
			return map[bool]string{true: "42P07"}[m[1] == ""]
		}
		var columns []string
		for column := range strings.SplitSeq(m[3], ", ") {
			columns = append(columns, strings.Fields(column)[0])
		}
		if s.define(m[2], columns); strings.Contains(m[3], "SERIAL") || strings.Contains(m[3], "IDENTITY") {
			s.open.catalog["sequence "+m[2]] = []string{"0"}
		}
	case "alter":
		s.alter(m[1], m[3], m[2] == "DROP")
	case "role", "label":
		s.open.catalog[name+" "+m[1]], s.labelled = []string{unquote(m[2])}, s.labelled || name == "label"
	case "drop role":
		s.open.catalog["role "+m[1]] = nil
	case "setval":
		s.open.catalog["sequence "+m[1]] = []string{m[2]}
	}
	return ""
}

// define stores the columns of a table in both logs.
func (s *session) define(table string, columns []string) {
	s.write(s.open, "table "+tableKey(table), keysOf(columns))
	s.open.catalog["table "+table] = columns
}

// alter adds or drops a column. Like the server, it rewrites the rows without a record.
func (s *session) alter(table, column string, drops bool) {
	columns := slices.Clone(s.catalog["table "+table])
	if !drops {
		s.define(table, append(columns, column))
		return
	}
	i := slices.Index(columns, column)
	s.define(table, slices.Delete(columns, i, i+1))
	for key, values := range s.rows.under(tableKey(table) + "/") {
		s.open.rows[tableKey(table)+"/"+key] = slices.Delete(slices.Clone(values), min(i, len(values)), min(i+1, len(values)))
	}
}

func (s *session) insert(table string, given, tuples []string) (state string) {
	columns := s.catalog["table "+table]
	if columns == nil {
		return "42P01"
	}
	if !slices.Equal(keysOf(columns), s.rows["table "+tableKey(table)]) {
		return "XX000"
	}
	s.open.direct = !s.explicit
	for _, tuple := range tuples {
		row := make([]string, len(columns))
		for i, value := range strings.SplitN(tuple, ", ", len(given)) {
			row[slices.Index(columns, given[i])] = unquote(value)
		}
		if given[0] != columns[0] {
			row[0] = s.next(table)
		}
		key := tableKey(table) + "/" + row[0]
		if s.rows[key] != nil || s.open.rows[key] != nil {
			return "23505"
		}
		if !s.open.direct {
			s.reserved[s.open] = table
		} else if slices.Contains(slices.Collect(maps.Values(s.reserved)), table) {
			continue // the server gives the row a place that an open transaction overwrites
		}
		s.write(s.open, key, row)
		s.open.inserted = append(s.open.inserted, key)
	}
	return ""
}
