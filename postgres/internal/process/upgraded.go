package process

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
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
		CheckTrusted(u.Bin) != nil {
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

// CheckTrusted returns an error unless bin has a server that this process may run. Root runs it to learn its version,
// and the name can come from the API or from a file of the server's user. So only root may be able to replace it.
func CheckTrusted(bin string) error {
	named := filepath.Join(bin, "postgres")
	target, err := filepath.EvalSymlinks(named)
	if err != nil || os.Geteuid() != 0 {
		return err
	}
	for _, path := range []string{named, target} {
		for ; path != filepath.Dir(path); path = filepath.Dir(path) {
			info, err := os.Lstat(path)
			if err != nil {
				return err
			}
			stat, known := info.Sys().(*syscall.Stat_t)
			shared := info.Mode()&0o002 != 0 || info.Mode()&0o020 != 0 && known && stat.Gid != 0 // conda lets the group write
			if !known || stat.Uid != 0 || shared && info.Mode()&(fs.ModeSticky|fs.ModeSymlink) == 0 {
				return fmt.Errorf("this node runs as root, and other users can change %s: give it to root alone", path)
			}
		}
	}
	return nil
}
