package main

import (
	"encoding/json"
	"fmt"
	"hash/crc32"
	"maps"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/lab/aionfiles"
)

func idOf(name string) uint64 { return uint64(crc32.ChecksumIEEE([]byte(name))) + 1 }

// tableKey returns the ID of a table or a column as text.
func tableKey(name string) string { return fmt.Sprint(idOf(name)) }

func keysOf(columns []string) (keys []string) {
	for _, column := range columns {
		keys = append(keys, tableKey(column))
	}
	return keys
}

func number(key string) uint64 {
	n, err := strconv.ParseUint(key, 10, 64)
	must(err)
	return n
}

// rowRecord returns the record for an entry of the rows.
func rowRecord(key string, values []string) aionfiles.Record {
	if table, row, ok := strings.Cut(key, "/"); ok {
		return aionfiles.Record{Kind: aionfiles.Row, Data: aionfiles.Tuple(number(table), idOf(row), values...)}
	}
	var columns []uint64
	for _, column := range values {
		columns = append(columns, number(column))
	}
	table := number(strings.TrimPrefix(key, "table "))
	return aionfiles.Record{Kind: aionfiles.CreateTable, Data: aionfiles.Table(table, columns...)}
}

// catalogRecords returns the records for changes of the catalog. The stand-in reads only the last, which has them all.
func (s *store) catalogRecords(changes entries) (records []aionfiles.Record) {
	for table, value := range changes.under("sequence ") {
		if s.catalog["sequence "+table] == nil {
			records = append(records, aionfiles.SerialTable(idOf(table))...)
		} else {
			used := aionfiles.UsedValue(idOf(table), number(value[0]))
			records = append(records, aionfiles.Record{Kind: aionfiles.SequenceValue, Data: used})
		}
	}
	for table, columns := range changes.under("table ") {
		records = append(records, describe(table, columns, changes["sequence "+table] != nil ||
			s.catalog["sequence "+table] != nil))
	}
	text, _ := json.Marshal(changes) // cannot fail
	return append(records, aionfiles.Record{Kind: aionfiles.Comment, Data: text})
}

// describe returns the definition of a table. Its first column is its key.
func describe(table string, columns []string, serial bool) aionfiles.Record {
	var described []map[string]any
	for _, column := range columns {
		described = append(described, map[string]any{"column_id": idOf(column), "name": column})
	}
	if serial {
		described[0]["default_value"] = "nextval('s" + tableKey(table) + "')"
	}
	text, _ := json.Marshal(map[string]any{"table_id": idOf(table), "columns": described, // cannot fail
		"name": map[string]string{"schema": "public", "name": table}, "primary_key": []uint64{idOf(columns[0])}})
	return aionfiles.Record{Kind: aionfiles.Definition, Data: aionfiles.Text("%s", text)}
}

// replay applies a record. Like the server's recovery, it leaves the rows of an altered table as they are.
func (e entries) replay(r aionfiles.Record) {
	switch r.Kind {
	case aionfiles.Row:
		table, values := aionfiles.ReadTuple(r.Data)
		e[fmt.Sprint(table, "/", values[0])] = values
	case aionfiles.CreateTable, aionfiles.AlterTable:
		table, columns := aionfiles.ReadTable(r.Data)
		e[fmt.Sprint("table ", table)] = strings.Fields(strings.Trim(fmt.Sprint(columns), "[]"))
	case aionfiles.DropTable:
		table, _ := aionfiles.ReadTable(append(r.Data[:8:8], 0, 0, 0, 0))
		maps.DeleteFunc(e, func(key string, _ []string) bool { return strings.HasPrefix(key, fmt.Sprint(table, "/")) })
	case aionfiles.Comment:
		must(json.Unmarshal(r.Data, &e))
	}
}
