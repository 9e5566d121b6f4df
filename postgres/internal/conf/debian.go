package conf

import (
	"cmp"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/aiondb/aiondb-ha/postgres/internal/files"
)

// DebianRival returns a warning if systemd starts a server of Debian's packages at the next boot, and that server wants
// the port or the data of the node's. Otherwise it returns "". root is that of the machine's files.
func DebianRival(root string, port int, data string) string {
	if !files.Exists(filepath.Join(root, "run/systemd/system")) {
		return ""
	}
	configs, _ := fs.Glob(os.DirFS(root), "etc/postgresql/*/*/"+MainFile) // the pattern is valid
	for _, config := range configs {
		dir := filepath.Join(root, filepath.Dir(config))
		version := filepath.Base(filepath.Dir(dir))
		unit := "postgresql@" + version + "-" + filepath.Base(dir)
		program := filepath.Join(root, "usr/lib/postgresql", version, "bin/postgres")
		if !startsAtBoot(root, dir, unit) || !files.Exists(program) {
			continue
		}
		text, _ := ReadFile(filepath.Join(dir, MainFile), 0, func(string) {}) // as far as this user may read it
		theirs, err := os.Stat(Setting(text, "data_directory"))
		if os.IsNotExist(err) { // the adoption has moved it
			continue
		}
		var takes string
		if own, _ := os.Stat(data); os.SameFile(own, theirs) {
			takes = "the data of this node"
		} else if cmp.Or(Setting(text, "port"), "5432") == strconv.Itoa(port) {
			takes = "port " + strconv.Itoa(port)
		} else {
			continue
		}
		return fmt.Sprintf("Debian's own server starts at the next boot, and takes %s: run `echo manual | sudo tee %s` "+
			"and `sudo systemctl disable --now %s`", takes, files.ShellWord(filepath.Join(dir, "start.conf")),
			files.ShellWord(unit))
	}
	return ""
}

// startsAtBoot reports whether systemd starts the unit of the server whose configuration is in dir. A generator makes
// it a part of postgresql.service unless start.conf forbids that, so `systemctl disable` of the unit has no effect.
func startsAtBoot(root, dir, unit string) bool {
	units := filepath.Join(root, "etc/systemd/system")
	masked := func(name string) bool {
		target, _ := os.Readlink(filepath.Join(units, name+".service")) // most are no links
		return target == os.DevNull
	}
	enabled := func(name string) bool {
		return !masked(name) && files.IsLink(filepath.Join(units, "multi-user.target.wants", name+".service"))
	}
	mode := "auto"
	if text, err := os.ReadFile(filepath.Join(dir, "start.conf")); err == nil {
		mode, _, _ = strings.Cut(WithoutComments(string(text)), "#")
		mode = strings.TrimSpace(mode)
	}
	return !masked(unit) && !masked("postgresql@") &&
		(mode == "auto" && enabled("postgresql") || mode != "disabled" && enabled(unit))
}
