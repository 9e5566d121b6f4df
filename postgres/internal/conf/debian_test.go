package conf

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestDebianRival(t *testing.T) {
	const (
		etc, units = "etc/postgresql/15/main/", "etc/systemd/system/"
		wants      = units + "multi-user.target.wants/"
		link, none = "link to ", "none"
	)
	for name, c := range map[string]struct {
		changes map[string]string
		port    int
		want    string
	}{
		"as installed":             {nil, 5432, "port 5432"},
		"without start.conf":       {map[string]string{etc + "start.conf": none}, 5432, "port 5432"},
		"saved on Windows":         {map[string]string{etc + "start.conf": "# note\r\n auto # yes\r\n"}, 5432, "port 5432"},
		"another port":             {nil, 7800, ""},
		"an included port":         {map[string]string{etc + "conf.d/a.conf": "port=7800"}, 7800, "port 7800"},
		"the node's data":          {map[string]string{etc + "conf.d/a.conf": "data_directory='@/own'"}, 7800, "the data"},
		"adopted":                  {map[string]string{"main/PG_VERSION": none}, 5432, ""},
		"manual":                   {map[string]string{etc + "start.conf": "# auto\nmanual\n"}, 5432, ""},
		"masked":                   {map[string]string{units + "postgresql@15-main.service": link + os.DevNull}, 5432, ""},
		"all disabled":             {map[string]string{wants + "postgresql.service": none}, 5432, ""},
		"package removed":          {map[string]string{"usr/lib/postgresql/15/bin/postgres": none}, 5432, ""},
		"a container without init": {map[string]string{"run/systemd/system/x": none}, 5432, ""},
		"manual, but enabled": {map[string]string{etc + "start.conf": "manual",
			wants + "postgresql@15-main.service": link + "x"}, 5432, "disable --now postgresql@15-main`"},
	} {
		root := t.TempDir()
		all := map[string]string{"run/systemd/system/x": "", "usr/lib/postgresql/15/bin/postgres": "", "main/PG_VERSION": "",
			"own/PG_VERSION": "", wants + "postgresql.service": link + "x", etc + "start.conf": "# manual\n\nauto\n",
			etc + MainFile: "data_directory = '@/main'\nport = 5432 # default\ninclude_dir = 'conf.d'\n"}
		for path, text := range c.changes {
			all[path] = text
		}
		for path, text := range all {
			if path = filepath.Join(root, path); text == none {
				continue
			}
			err := os.MkdirAll(filepath.Dir(path), 0o700)
			if target, is := strings.CutPrefix(text, link); is {
				err = errors.Join(err, os.Symlink(target, path))
			} else {
				err = errors.Join(err, os.WriteFile(path, []byte(strings.ReplaceAll(text, "@", root)), 0o600))
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		if got := DebianRival(root, c.port, filepath.Join(root, "own")); !strings.Contains(got, c.want) ||
			c.want == "" && got != "" {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
