package process

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// UpgradedFile has the Upgraded of a node that has changed to a new major version.
const UpgradedFile = "upgraded"

// Upgraded names the programs that count instead of those in the settings, which a node cannot change.
type Upgraded struct {
	Bin      string   `json:"bin"`
	Replaces []string `json:"replaces"`
}

// BinOf returns the directory of the programs for the Home in dir, whose settings name bin. That may be "".
func BinOf(dir, bin string) string {
	var u Upgraded
	if (&Home{Dir: dir}).Load(UpgradedFile, &u) != nil || u.Bin == "" || bin != "" && !slices.Contains(u.Replaces, bin) ||
		CheckTrusted(u.Bin, false) != nil {
		return bin
	}
	return u.Bin
}

// UpgradedTo returns the contents of the UpgradedFile after a change to the programs in bin.
func UpgradedTo(h *Home, bin string) (u Upgraded, _ error) {
	err := h.Load(UpgradedFile, &u)
	if u.Bin = bin; !slices.Contains(u.Replaces, h.Bin) {
		u.Replaces = append(u.Replaces, h.Bin)
	}
	return u, err
}

// upgradeNames are the programs that an upgrade runs besides ProgramNames.
var upgradeNames = []string{"pg_upgrade", "pg_ctl", "pg_dump", "pg_dumpall", "pg_restore", "pg_resetwal", "vacuumdb"}

// CheckTrusted returns an error unless bin has a server that this process may run. If the API has named bin, only root
// and the user of this process may be able to change those programs. Root always demands that, because the name can
// also come from a file of the server's user.
func CheckTrusted(bin string, fromAPI bool) error {
	if _, err := os.Stat(filepath.Join(bin, "postgres")); err != nil || !fromAPI && os.Geteuid() != 0 {
		return err
	} else if !filepath.IsAbs(bin) {
		return fmt.Errorf("%s is no full path", bin)
	}
	for _, name := range slices.Concat([]string{"."}, ProgramNames, upgradeNames) {
		path := filepath.Join(bin, name)
		if _, err := os.Lstat(path); os.IsNotExist(err) { // no other user can add it
			continue
		} else if err := checkWay(path); err != nil {
			return err
		}
	}
	return nil
}

// checkWay returns an error if another user can change a file, or any directory or link on the way to it.
func checkWay(path string) error {
	reached, err := os.Stat(path) // it also rejects a loop of links
	if err != nil {
		return err
	}
	var info fs.FileInfo
	for at, rest := "/", strings.Split(path, "/"); len(rest) > 0; {
		next := filepath.Join(at, rest[0])
		if info, err = os.Lstat(next); err != nil {
			return err
		} else if rest = rest[1:]; othersCanChange(info, len(rest) > 0) {
			return fmt.Errorf("other users can change %s, so this node runs no program from there: give it to root alone", next)
		} else if info.Mode()&fs.ModeSymlink == 0 {
			at = next
			continue
		}
		target, err := os.Readlink(next)
		if err != nil {
			return err
		} else if rest = append(strings.Split(target, "/"), rest...); filepath.IsAbs(target) {
			at = "/"
		}
	}
	if !os.SameFile(reached, info) { // a link in /proc can lead into a container
		return fmt.Errorf("%s is not where its links say: name the directory itself", path)
	}
	return nil
}

// othersCanChange reports whether anybody but root and the user of this process can change a file. A sticky directory
// protects its entries, which is enough if the way only passes through it.
func othersCanChange(info fs.FileInfo, passed bool) bool {
	stat, known := info.Sys().(*syscall.Stat_t)
	if !known || stat.Uid != 0 && int(stat.Uid) != os.Geteuid() {
		return true
	}
	mode := info.Mode()
	shared := mode&0o002 != 0 || mode&0o020 != 0 && stat.Gid != 0 // conda lets the group write
	return shared && mode&fs.ModeSymlink == 0 && (!passed || !mode.IsDir() || mode&fs.ModeSticky == 0)
}
