package catalog

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"testing"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

type log = []format.Payload

func names(kind format.Kind, names ...string) format.Payload {
	p := format.NewPayload(kind, 0)
	for _, name := range names {
		p = p.WithName(name)
	}
	return p
}

func text(kind format.Kind, fields string, args ...any) format.Payload {
	return names(kind, "{"+fmt.Sprintf(fields, args...)+"}")
}

func drop(kind format.Kind, id uint64) format.Payload { return format.NewPayload(kind, 0, id) }

const inS = `"schema_id":7,"name":{"schema":"s","name":%q},`

func table(id int, name string) format.Payload {
	return text(format.DescribeTable, inS+`"table_id":%d`, name, id)
}

func index(id, table int) format.Payload {
	return text(format.DescribeIndex, inS+`"index_id":%d,"table_id":%d`, fmt.Sprint("i", id), id, table)
}

func view(id int, name string) format.Payload {
	return text(format.CreateView, inS+`"view_id":%d`, name, id)
}

func sequence(kind format.Kind, id, table, start int) format.Payload {
	return text(kind, inS+`"sequence_id":%d,"owned_by":[%d,1],"start_value":%d`, fmt.Sprint("q", id), id, table, start)
}

func value(id, n uint64, used byte) format.Payload {
	return append(format.NewPayload(format.SetSequence, 0, id, n), used)
}

func statistics(table, rows int) format.Payload {
	return text(format.SetStatistics, `"table_id":%d,"row_count":%d`, table, rows)
}

func trigger(table string) format.Payload {
	return text(format.CreateTrigger, `"name":"g","table_name":%q`, table)
}

func function(argument, body string) format.Payload {
	return text(format.CreateFunction, `"name":"f","params":[{"data_type":%q}],"body":%q`, argument, body)
}

func read(kind format.Kind, role, schema, name string) format.Payload {
	return text(kind, `"role_name":%q,"privilege":"Select","target":{"Table":{"schema":%q,"name":%q}}`, role, schema, name)
}

func call(kind format.Kind, arguments string) format.Payload {
	return text(kind, `"role_name":"r","privilege":"Execute","target":{"Function":{"name":{"name":"f"},"arg_types":%s}}`,
		arguments)
}

func examples() map[string][2]log {
	const grant, revoke, create = format.Grant, format.Revoke, format.CreateSequence
	role := func(name string) format.Payload { return text(format.CreateRole, `"name":%q`, name) }
	comment := text(format.SetComment, `"object_type":"TABLE","object_identity":"T"`)
	tenant := text(format.CreateTenant, `"tenant_id":1,"schema_id":7,"name":"a"`)
	wide := text(format.DescribeTable, inS+`"table_id":1,"columns":[{"column_id":9}]`, "t")
	others := log{table(2, "u"), index(2, 2), sequence(create, 2, 2, 1), value(2, 5, 1), trigger("u"),
		read(grant, "r", "other", "t")}
	return map[string][2]log{
		"a table takes its own with it": {slices.Concat(log{table(1, "t"), index(1, 1), sequence(create, 1, 1, 1),
			trigger("s.T"), statistics(1, 1), read(grant, "r", "", "T"), read(grant, "r", "s", "q1")}, others,
			log{drop(format.ForgetTable, 1), statistics(1, 2)}), others},
		"statistics follow their table": {{table(1, "t"), statistics(1, 1), statistics(1, 2), table(1, "u")},
			{table(1, "u"), statistics(1, 2)}},
		"no ID is used again": {{wide, table(1, "t"), view(2, "v"), drop(format.DropView, 2)},
			{view(2, "v"), drop(format.DropView, 2), wide, drop(format.ForgetTable, 1), table(1, "t")}},
		"a new start leaves the value": {{sequence(create, 1, 0, 3), sequence(format.AlterSequence, 1, 0, 8)},
			{sequence(create, 1, 0, 8), value(1, 3, 0)}},
		"a replaced view keeps its privileges": {{view(1, "v"), read(grant, "r", "s", "v"), view(2, "V")},
			{read(grant, "r", "s", "v"), view(2, "V")}},
		"overloads keep their order": {{function("Int", "1"), function("Text", "1"), function("Int", "2"),
			function("Int", "3")}, {function("Int", "1"), function("Text", "1"), function("Int", "3")}},
		"a dropped function": {{function("Int", "1"), call(grant, "null"), names(format.DropFunction, "F")}},
		"revoked privileges": {{call(grant, "null"), call(grant, `["Int"]`), call(grant, `["Text"]`),
			call(revoke, `["Int"]`), read(grant, "r", "s", "t"), read(grant, "q", "s", "t"), read(revoke, "r", "s", "t")},
			{call(grant, `["Text"]`), read(grant, "q", "s", "t")}},
		"a new role inherits nothing": {{role("r"), read(grant, "R", "s", "t"),
			text(grant, `"role_name":"q","privilege":"Usage","target":{"Role":"r"}`), names(format.DropRole, "r"),
			role("r")}, {role("r")}},
		"names that only look alike": {{role("Ä"), names(format.DropRole, "ä"), comment,
			names(format.DropComment, "TABLE", "t"), trigger("a.t"), trigger("b.t"), names(format.DropTrigger, "g", "b.t")},
			{role("Ä"), comment, trigger("a.t")}},
		"a built-in schema stays dropped": {{drop(format.DropSchema, 1)}, {drop(format.DropSchema, 1)}},
		"a dropped tenant": {{tenant, table(1, "t"), table(2, "u"), names(format.DropTenant, "A")},
			{table(2, "u"), drop(format.ForgetTable, 2), tenant, names(format.DropTenant, "a"), tenant,
				names(format.DropTenant, "a")}},
	}
}

func shorten(records log) (log, error) {
	c := New()
	for _, p := range records {
		if err := c.Apply(p); err != nil {
			return nil, err
		}
	}
	return c.Records(), nil
}

func TestOnlyPresentObjectsStay(t *testing.T) {
	for name, e := range examples() {
		if got, err := shorten(e[0]); err != nil || !reflect.DeepEqual(got, e[1]) {
			t.Errorf("%s: %v\n got %q\nwant %q", name, err, got, e[1])
		}
	}
}

func TestHistoryTakesNoMemory(t *testing.T) {
	c := New()
	for id := 1; id < 100; id++ {
		name := fmt.Sprint("t", id)
		for _, p := range (log{table(id, name), index(id, id), sequence(format.CreateSequence, id, id, 1), trigger(name),
			read(format.Grant, "r", "s", name), drop(format.ForgetTable, uint64(id))}) {
			if err := c.Apply(p); err != nil {
				t.Fatal(err)
			}
		}
	}
	if len(c.objects)+len(c.groups) > 0 || len(c.Records()) > 2*int(counters) {
		t.Errorf("%v, %v, %q", c.objects, c.groups, c.Records())
	}
}

func TestUncertainRecordsAreRefused(t *testing.T) {
	for _, p := range (log{drop(format.Insert, 1), value(1, 1, 1), sequence(format.AlterSequence, 1, 0, 1),
		text(format.DescribeTable, `"id":1`), text(format.CreateRole, `"name":{}`), names(format.DropCast, "one"),
		text(format.Grant, `"role_name":"r","privilege":"Select","target":{"Column":"c"}`)}) {
		if _, err := shorten(log{p}); !errors.Is(err, ErrUnknown) {
			t.Errorf("%q: %v", p, err)
		}
	}
}

func FuzzShortenedLogIsUnderstood(f *testing.F) {
	for _, e := range examples() {
		for _, p := range e[0] {
			f.Add(p[0], []byte(p[len(names(0)):]))
		}
	}
	f.Fuzz(func(t *testing.T, kind byte, fields []byte) {
		short, _ := shorten(log{table(1, "t"), append(names(format.Kind(kind)), fields...)})
		if _, err := shorten(short); err != nil {
			t.Fatal(err)
		}
	})
}

func TestUnloggedRevocations(t *testing.T) {
	use := func(kind format.Kind, schema string) format.Payload {
		return text(kind, `"role_name":"r","privilege":"Usage","target":{"Schema":%q}`, schema)
	}
	const grant, revoke = format.Grant, format.Revoke
	c := New()
	for _, p := range (log{text(format.CreateSchema, `"schema_id":7,"name":"s"`), table(1, "old"), view(2, "v"),
		sequence(format.CreateSequence, 1, 0, 1), read(grant, "r", "s", "old"), table(1, "new"), read(grant, "r", "", "NEW"),
		read(grant, "r", "S", "v"), read(grant, "r", "s", "q1"), read(grant, "r", "public", "v"), use(grant, "S"),
		use(grant, "public")}) {
		if err := c.Apply(p); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []log{
		{names(format.DropRole, "other"), read(revoke, "r", "s", "old"), read(revoke, "r", "public", "v")},
		{drop(format.DropSchema, 7), use(revoke, "S")},
		{drop(format.DropSchema, 1), use(revoke, "public")},
		{drop(format.DropSchema, 9)},
		{table(3, "old")},
	} {
		if got := c.Unlogged(want[0]); fmt.Sprintf("%q", got) != fmt.Sprintf("%q", want[1:]) {
			t.Errorf("with %q: %q, want %q", want[0], got, want[1:])
		}
	}
}
