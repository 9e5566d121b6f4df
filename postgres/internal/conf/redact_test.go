package conf

import (
	"strings"
	"testing"
)

func TestValuesAreHidden(t *testing.T) {
	for _, c := range []struct{ settings, rules, said, want string }{
		{"archive_command = 'put %p s3://u:pw1@b/%f' # failed", "", "failed: put pg_wal/01 s3://u:pw1@b/01",
			"failed: put pg_wal/01 ***01"},
		{"a.b = 'it''s#hunter'", "", "Wert »it's#hunter«", "Wert »it'***«"},
		{"a.b = 'open'sesame'", "", `near token "sesame"`, `near token "***"`},
		{"wal_level = replica", "", `max_replication_slots needs "replica"`, `max_replication_slots needs "***"`},
		{"ssl_key_file = 'own.key'", "", `file "own.key"`, `file "own.key"`},
		{"", "host all all all ldap ldapbindpasswd= hunter2", "host: hunter2", "host: ***"},
		{"", "host all all all radius hunter2 radiusports=1", "format: hunter2", "format: ***"},
		{"", `host all all all ldap x="ab#cdef"`, "ab#cdef", "***"},
	} {
		if got := hide(c.said, privateWords(c.settings, c.rules)); got != c.want {
			t.Errorf("%s%s: %q, want %q", c.settings, c.rules, got, c.want)
		}
	}
}

func FuzzRedact(f *testing.F) {
	f.Add(`it's \ "#`, "%p'")
	f.Fuzz(func(t *testing.T, before, after string) {
		value := before + " hunter2 " + after
		if Validate("a.b", value) != nil {
			return
		}
		if got := hide(value, privateWords(Values{"a.b": value}.lines(), "")); strings.Contains(got, "hunter2") {
			t.Errorf("%q becomes %q", value, got)
		}
	})
}
