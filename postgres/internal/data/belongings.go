package data

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

const (
	// BelongingsFile has the belongings while there is no intact data directory that has them.
	BelongingsFile = "belongings"
	WalLink        = "pg_wal"
)

// Belongings is what belongs to a machine in a data directory. pg_rewind and pg_basebackup would replace it
// by that of the primary.
type Belongings struct {
	Files map[string]ownFile `json:"files"`          // configuration, keys and certificates, by their relative paths
	Links map[string]string  `json:"links"`          // see links
	Dirs  []string           `json:"dirs,omitempty"` // those that the configuration names, which may be empty
}

type ownFile struct {
	Data []byte `json:"data,omitempty"`
	Link string `json:"link,omitempty"`
}

// oldData returns the data directory, or else what a rewind has left of it.
func oldData(home *process.Home) string {
	if files.Exists(home.Data()) {
		return home.Data()
	}
	return home.Path(rewindDir)
}

// Links returns where pg_wal and the tablespaces of a data directory are, if that is outside of it.
func Links(dir string) map[string]string {
	found := map[string]string{}
	names, _ := files.List(filepath.Join(dir, "pg_tblspc"), "", "") // a copy refuses to overwrite what is missed here
	for _, name := range append(names, filepath.Join(dir, WalLink)) {
		place, err := os.Readlink(name)
		if err != nil {
			continue
		}
		if !filepath.IsAbs(place) {
			place = filepath.Join(filepath.Dir(name), place)
		}
		if !strings.HasPrefix(place, dir+"/") {
			found[strings.TrimPrefix(name, dir+"/")] = filepath.Clean(place)
		}
	}
	return found
}

// walEntry matches what PostgreSQL keeps in pg_wal.
var walEntry = regexp.MustCompile(`^([0-9A-F]{24}|[0-9A-F]{8}\.history|xlogtemp\.|archive_status$|summaries$)`)

// contents returns what a server of this version keeps at the place of a link. Anything else there is not ours.
func contents(home *process.Home, link, place string) ([]string, error) {
	if link != WalLink {
		return files.List(place, fmt.Sprintf("PG_%d_", home.Programs().Major), "")
	}
	names, err := files.List(place, "", "")
	return slices.DeleteFunc(names, func(name string) bool { return !walEntry.MatchString(filepath.Base(name)) }), err
}

// readBelongings reads the belongings from the data, or else from where they were saved.
func readBelongings(home *process.Home) (b Belongings, err error) {
	if !home.HasData() {
		b.Links = Links(home.Path(rewindDir))
		err = home.Load(BelongingsFile, &b)
		return b, err
	}
	dir := home.Data()
	root, err := os.OpenRoot(dir) // this process may be root, and the server's user chooses the names
	if err != nil {
		return b, err
	}
	defer func() { _ = root.Close() }()
	b = Belongings{Files: map[string]ownFile{}, Links: Links(dir)}
	for _, name := range ownNames(dir) {
		if err := b.add(root, name, maxLinks); err != nil {
			return b, err
		}
	}
	return b, nil
}

// maxLinks is how many symbolic links Linux follows in a path.
const maxLinks = 40

// add reads a file or notes a directory, with the links on the way to it. It follows none out of the data.
func (b *Belongings) add(root *os.Root, name string, links int) error {
	parts := strings.Split(name, "/")
	for i := range parts {
		at := filepath.Join(parts[:i+1]...)
		target, err := root.Readlink(at)
		if err != nil {
			continue
		}
		b.Files[at] = ownFile{Link: target}
		if !filepath.IsAbs(target) {
			target = filepath.Join(root.Name(), filepath.Dir(at), target)
		}
		rest, inside := strings.CutPrefix(filepath.Join(target, filepath.Join(parts[i+1:]...)), root.Name()+"/")
		if !inside || links == 0 {
			return nil
		}
		return b.add(root, rest, links-1)
	}
	switch data, err := root.ReadFile(name); {
	case err == nil:
		b.Files[name] = ownFile{Data: data}
	case errors.Is(err, syscall.EISDIR):
		b.Dirs = append(b.Dirs, name)
	case !errors.Is(err, os.ErrNotExist):
		return err
	}
	return nil
}

func saveBelongings(home *process.Home) (Belongings, error) {
	b, err := readBelongings(home)
	if err == nil {
		err = home.Save(BelongingsFile, b)
	}
	return b, err
}

// ownNames returns the relative paths of the configuration, keys and certificates in a data directory.
func ownNames(dir string) (names []string) {
	paths := conf.References(dir)
	for _, suffix := range []string{".conf", ".key", ".crt", ".crl", ".pem", ".keytab"} {
		found, _ := files.List(dir, "", suffix) // the caller has opened dir
		paths = append(paths, found...)
	}
	for _, path := range paths {
		if name := strings.TrimPrefix(path, dir+"/"); filepath.IsLocal(name) {
			names = append(names, filepath.Clean(name))
		}
	}
	return names
}

// restore writes the files into another data directory. The caller syncs it.
func (b Belongings) restore(dir string, owner files.Account) error {
	root, err := owner.OpenDir(dir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	for _, name := range b.Dirs {
		if err := makeDirs(root, name, owner); err != nil {
			return err
		}
	}
	for name, file := range b.Files {
		if err := errors.Join(makeDirs(root, filepath.Dir(name), owner), root.RemoveAll(name)); err != nil {
			return err
		}
		if file.Link != "" {
			err = root.Symlink(file.Link, name)
		} else {
			err = root.WriteFile(name, file.Data, 0o600)
		}
		if err == nil && owner.Other {
			err = root.Lchown(name, int(owner.UID), int(owner.GID))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// makeDirs makes a directory of an account, with its parents.
func makeDirs(root *os.Root, name string, owner files.Account) error {
	err := root.MkdirAll(name, 0o700)
	for ; err == nil && owner.Other && name != "."; name = filepath.Dir(name) {
		err = root.Lchown(name, int(owner.UID), int(owner.GID))
	}
	return err
}
