package process

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/hashicorp/go-hclog"
)

func TestCloseToGroup(t *testing.T) {
	type modes = []fs.FileMode
	names := []string{"./", "data/", "data/tls/", "data/tls/own.key", "password"}
	for name, c := range map[string]struct{ before, after modes }{
		"fsGroup":         {modes{0o770, 0o770, 0o770, 0o660, 0o660}, modes{0o700, 0o700, 0o700, 0o600, 0o600}},
		"after a crash":   {modes{0o700, 0o770, 0o700, 0o660, 0o600}, modes{0o700, 0o700, 0o700, 0o600, 0o600}},
		"the password":    {modes{0o755, 0o750, 0o750, 0o640, 0o660}, modes{0o755, 0o750, 0o750, 0o640, 0o600}},
		"the group reads": {modes{0o775, 0o750, 0o750, 0o660, 0o640}, modes{0o775, 0o750, 0o750, 0o660, 0o640}},
	} {
		h := &Home{Dir: t.TempDir(), Log: hclog.NewNullLogger()}
		for i, file := range names {
			if strings.HasSuffix(file, "/") {
				check(t, os.MkdirAll(h.Path(file), 0o700))
			} else {
				check(t, os.WriteFile(h.Path(file), nil, 0o600))
			}
			check(t, os.Chmod(h.Path(file), c.before[i]))
		}
		outside := filepath.Join(t.TempDir(), "outside")
		check(t, os.Mkdir(outside, 0o700))
		check(t, os.Chmod(outside, 0o770))
		check(t, os.Symlink(outside, h.DataPath("link")))

		check(t, CloseToGroup(h))
		for i, file := range append(names, "data/link") {
			info, err := os.Stat(h.Path(file))
			check(t, err)
			if want := append(c.after, 0o770)[i]; info.Mode().Perm() != want {
				t.Errorf("%s: %s has the mode %o, want %o", name, file, info.Mode().Perm(), want)
			}
		}
	}
}
