package major

import (
	"archive/tar"
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"regexp"
	"strconv"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/data"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

// A manifest is a compressed tar archive of the new data, with paths as a server sees them. A file that pg_upgrade has
// linked is a hard link to its path in the old data, and each replica links its own file of that path. A tablespace
// is a symbolic link without a target. The configuration is not in it.

// usedRecord is the PAX record of a hard link that has the usedSize of its file. Earlier releases write none.
const usedRecord = "AIONDB.used"

// tree reaches the old and the new data by such paths. It follows no link but those to the tablespaces of the old data,
// because this process may be root.
type tree struct {
	home   *process.Home
	top    *os.Root
	spaces map[string]*os.Root // by the paths of their links
}

func openTree(home *process.Home) (_ *tree, err error) {
	t := &tree{home: home, spaces: map[string]*os.Root{}}
	if t.top, err = home.Account().OpenDir(home.Dir); err != nil {
		return nil, err
	}
	for link, place := range tablespaces(home) {
		root, err := home.Account().OpenDir(place)
		if err != nil {
			t.close()
			return nil, err
		}
		t.spaces[link] = root
	}
	return t, nil
}

func (t *tree) close() {
	for _, root := range t.spaces {
		_ = root.Close()
	}
	_ = t.top.Close()
}

// version is the old data or the new.
type version struct {
	dir   string // in the Home
	major int
}

func oldVersion(home *process.Home) version { return version{process.DataDir, home.Programs().Major} }

// locate returns where a version has a path. It rejects one that is no part of that version.
func (t *tree) locate(v version, name string) (*os.Root, string, error) {
	parts := strings.SplitN(name, "/", 3)
	switch {
	case !fs.ValidPath(name) || !conf.OfServer(parts[0]):
	case parts[0] != "pg_tblspc" || len(parts) < 3:
		return t.top, path.Join(v.dir, name), nil
	case t.spaces[path.Join(parts[:2]...)] != nil && strings.HasPrefix(parts[2], versionPrefix(v.major)):
		return t.spaces[path.Join(parts[:2]...)], parts[2], nil
	}
	return nil, "", fmt.Errorf("%q is no part of the data of version %d", name, v.major)
}

// walk visits the entries below a path of a version, each directory before its contents. fs.SkipDir skips those.
func (t *tree) walk(v version, dir string, visit func(name string, info fs.FileInfo) error) error {
	root, at, err := t.top, v.dir, error(nil)
	if t.spaces[dir] != nil {
		root, at = t.spaces[dir], "."
	} else if dir != "" {
		if root, at, err = t.locate(v, dir); err != nil {
			return err
		}
	}
	entries, err := fs.ReadDir(root.FS(), at)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		name := path.Join(dir, entry.Name())
		if _, _, foreign := t.locate(v, name); foreign != nil {
			continue
		}
		info, err := root.Lstat(path.Join(at, entry.Name()))
		if err == nil {
			err = visit(name, info)
		}
		if err == nil && (info.IsDir() || t.spaces[name] != nil) {
			err = t.walk(v, name, visit)
		}
		if err != nil && !errors.Is(err, fs.SkipDir) {
			return err
		}
	}
	return nil
}

// stamp identifies a file with its contents.
type stamp struct {
	device, inode  uint64
	size, modified int64
}

func stampOf(info fs.FileInfo) stamp {
	s := stamp{size: info.Size(), modified: info.ModTime().UnixNano()}
	if stat, known := info.Sys().(*syscall.Stat_t); known {
		s.device, s.inode = uint64(stat.Dev), stat.Ino //nolint:unconvert // its type depends on the system
	}
	return s
}

// stampFiles returns the paths of the old data's files. Replicas have them as they are now. One that pg_upgrade's
// servers change gets another stamp, and is sent.
func stampFiles(home *process.Home) (map[stamp]string, error) {
	t, err := openTree(home)
	if err != nil {
		return nil, err
	}
	defer t.close()
	paths := map[stamp]string{}
	return paths, t.walk(oldVersion(home), "", func(name string, info fs.FileInfo) error {
		if info.Mode().IsRegular() && relationFile.MatchString(name) {
			paths[stampOf(info)] = name
		}
		return nil
	})
}

var (
	// relationFile matches a file of a table or an index. Its parts are the path of the first file, and the fork.
	relationFile = regexp.MustCompile(`^((?:base|pg_tblspc/\d+/[^/]+)/\d+/\d+)(_fsm|_vm|_init)?(?:\.\d+)?$`)
	// ofOneServer matches what a replica does not get, as with pg_basebackup.
	ofOneServer = regexp.MustCompile(`^(postmaster\.|pg_replslot/|current_logfiles$)|/pg_internal\.init$`)
)

// writeManifest writes the manifest of the new data. stopped is the result of stampFiles.
func writeManifest(home *process.Home, major int, system string, stopped map[stamp]string, pageSize int64) error {
	t, err := openTree(home)
	if err != nil {
		return err
	}
	defer t.close()
	file, err := t.create(t.top, manifestFile(system), 0o600)
	if err != nil {
		return err
	}
	buffered := bufio.NewWriter(file)
	packed, _ := gzip.NewWriterLevel(buffered, gzip.BestSpeed) // the level is valid
	archive, next := tar.NewWriter(packed), version{data.NextDir, major}
	err = t.walk(next, "", func(name string, info fs.FileInfo) error {
		switch {
		case ofOneServer.MatchString(name) || t.unlogged(next, name):
			return nil
		case info.IsDir():
			return archive.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeDir})
		case t.spaces[name] != nil:
			return archive.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeSymlink})
		case !info.Mode().IsRegular():
			return fmt.Errorf("%s is neither a file nor a tablespace of the old data", name)
		}
		root, at, _ := t.locate(next, name) // walk has checked it
		from, err := root.Open(at)
		if err != nil {
			return err
		}
		defer from.Close()
		if old := stopped[stampOf(info)]; old != "" {
			used, err := usedSize(from, info.Size(), pageSize)
			return errors.Join(err, archive.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeLink, Linkname: old,
				PAXRecords: map[string]string{usedRecord: strconv.FormatInt(used, 10)}}))
		}
		if err = archive.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeReg, Size: info.Size()}); err == nil {
			_, err = io.Copy(archive, from)
		}
		return err
	})
	return errors.Join(err, archive.Close(), packed.Close(), buffered.Flush(), file.Close())
}

// unlogged reports whether a file has rows of an unlogged relation. A replica has only its empty form.
func (t *tree) unlogged(v version, name string) bool {
	parts := relationFile.FindStringSubmatch(name)
	if parts == nil || parts[2] == "_init" {
		return false
	}
	root, at, err := t.locate(v, parts[1]+"_init")
	if err == nil {
		_, err = root.Lstat(at)
	}
	return err == nil
}

// create makes a new file of the server's user.
func (t *tree) create(root *os.Root, name string, mode fs.FileMode) (*os.File, error) {
	file, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(file.Chmod(mode), t.own(root, name)); err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return file, nil
}

func (t *tree) makeDir(root *os.Root, name string, mode fs.FileMode) error {
	if err := root.Mkdir(name, mode); err != nil {
		return err
	}
	return errors.Join(root.Chmod(name, mode), t.own(root, name)) // whatever the umask is
}

func (t *tree) own(root *os.Root, name string) error {
	if owner := t.home.Account(); owner.Other {
		return root.Lchown(name, int(owner.UID), int(owner.GID))
	}
	return nil
}

// applyManifest builds the new data of a replica. The caller has checked that the old data may be linked, and syncs.
func applyManifest(home *process.Home, major int, manifest io.Reader) error {
	t, err := openTree(home)
	if err != nil {
		return err
	}
	defer t.close()
	packed, err := gzip.NewReader(manifest)
	if err != nil {
		return err
	}
	archive, next, mode := tar.NewReader(packed), version{data.NextDir, major}, directoryMode(home)
	for err = t.makeDir(t.top, next.dir, mode); err == nil; {
		var entry *tar.Header
		if entry, err = archive.Next(); errors.Is(err, io.EOF) {
			_, err = io.Copy(io.Discard, packed) //nolint:gosec // another node has sent it, and its checksum comes last
			return err
		} else if err == nil {
			err = t.extract(next, entry, archive, mode)
		}
	}
	return err
}

// extract makes one entry of a manifest.
func (t *tree) extract(next version, entry *tar.Header, contents io.Reader, mode fs.FileMode) error {
	root, name, err := t.locate(next, entry.Name)
	if err != nil {
		return err
	}
	switch entry.Typeflag {
	case tar.TypeDir:
		return t.makeDir(root, name, mode)
	case tar.TypeSymlink:
		if t.spaces[entry.Name] == nil {
			return fmt.Errorf("this node lacks the tablespace %s", entry.Name)
		}
		return errors.Join(root.Symlink(t.spaces[entry.Name].Name(), name), t.own(root, name))
	case tar.TypeLink:
		from, old, err := t.locate(oldVersion(t.home), entry.Linkname)
		fork := relationFile.FindStringSubmatch(entry.Linkname)
		if err != nil || from != root || fork == nil {
			return fmt.Errorf("%q cannot be a link to %q", entry.Name, entry.Linkname)
		}
		return linkRelation(root, old, name, fork[2], entry.PAXRecords[usedRecord])
	case tar.TypeReg:
		file, err := t.create(root, name, mode&0o640)
		if err != nil {
			return err
		}
		_, err = io.Copy(file, contents)
		return errors.Join(err, file.Close())
	}
	return fmt.Errorf("%q has the unknown type %q", entry.Name, entry.Typeflag)
}

// linkRelation links a file of a relation, if it has all pages that the source uses.
func linkRelation(root *os.Root, old, name, fork, used string) error {
	// The WAL does not have all changes of the maps, and the server builds a missing one again.
	isMap, emptySegment := fork == "_fsm" || fork == "_vm", used == "0" && path.Ext(old) != ""
	needed, _ := strconv.ParseInt(used, 10, 64)
	switch info, err := root.Lstat(old); {
	case errors.Is(err, fs.ErrNotExist) && (isMap || emptySegment):
		return nil
	case err != nil:
		return err
	case !isMap && info.Size() < needed:
		return fmt.Errorf("%w: %s has %d bytes, and the primary uses %d", errStale, old, info.Size(), needed)
	}
	return root.Link(old, name)
}
