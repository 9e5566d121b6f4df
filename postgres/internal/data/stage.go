package data

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

const (
	// StagedDir has data that the node adopts at its first start.
	StagedDir = process.OwnPrefix + "staged"
	// InheritedFile has the cluster's settings that have come with that data, until the new cluster has committed them.
	InheritedFile = "inherited"

	alteredFile = "postgresql.auto.conf"
	// placeSettings name the former places of a server, and archiveSettings can write to its archive.
	placeSettings   = `data_directory|hba_file|ident_file|external_pid_file|recovery_target\w*`
	archiveSettings = `archive_(mode|command|library|cleanup_command)|restore_command|recovery_end_command`
)

// Stage moves the data of a stopped primary into the StagedDir of home, with all the configuration that it needs.
// former is home with the present owner of the data. Each refusal leaves a server that starts as before.
func Stage(ctx context.Context, home, former *process.Home, dir string, detach bool) (changes []string, _ error) {
	a, err := CheckAdoption(ctx, former, dir, "")
	if err != nil {
		return nil, err
	} else if a.Replica {
		return nil, errors.New("it is a replica, which may lack commits: adopt the primary, or promote this one first")
	}
	for _, place := range append(slices.Collect(maps.Values(Links(a.From))), home.Dir) {
		err = errors.Join(err, home.Account().CheckParents(place))
	}
	if err = errors.Join(err, a.gather(detach)); err != nil {
		return nil, err
	}
	newOwner := home.Account().UID != former.Account().UID
	if changes, err = a.bringTLS(ctx, former, newOwner); err != nil {
		return nil, err
	}
	if a.setting("archive_command")+a.setting("archive_library") != "" {
		changes = append(changes, "the archive stays: on each machine, let the service write there as user "+
			home.Account().Name+" (docs/start/systemd.md#other-directories)")
	}
	if err := Alone(ctx, former, a.From, hasSuperuser+"\n", "config_file", a.Config); err != nil {
		return nil, err
	} else if err := cmp.Or(a.write(former.Account()), home.Account().MakeDir(home.Dir)); err != nil {
		return nil, err
	}
	// That file leads to the configuration in its former place, which the node's user may be unable to read.
	err = errors.Join(files.Remove(filepath.Join(a.From, "postmaster.opts")), home.Save(InheritedFile, conf.Read(a.From)))
	if err != nil {
		return nil, err
	}
	return append(changes, a.Losses()...), files.Rename(a.From, home.Path(StagedDir))
}

// gather makes the settings independent of files outside of the data. Those of a former cluster stay in their own file,
// so that the new one can change and remove them.
func (a *Adoption) gather(detach bool) (err error) {
	if a.files == nil { // it was adopted before
		a.files = map[string]string{}
		if a.files[conf.MainFile], err = conf.ReadFile(a.Config, 0, func(string) {}); err != nil {
			return err
		}
	}
	for _, name := range []string{conf.File, alteredFile} {
		if text, err := os.ReadFile(filepath.Join(a.From, name)); len(text) > 0 {
			a.files[name] = string(text)
		} else if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if included := a.files[conf.File]; included != "" {
		a.files[conf.MainFile] = strings.Replace(a.files[conf.MainFile], included, conf.WithInclude(""), 1)
	}
	if a.unset(placeSettings); detach {
		a.unset(archiveSettings)
	}
	return nil
}

// OwnStaged gives the staged data to the user of home. Its top directory is the last, so this can be repeated.
func OwnStaged(home *process.Home) error {
	dir, to := home.Path(StagedDir), home.Account()
	from, err := files.OwnerOf(dir)
	if err != nil || from.UID == to.UID {
		return err
	}
	for link, place := range Links(dir) {
		paths, err := contents(home, link, place)
		if err = cmp.Or(err, changeOwner(place, paths, from, to)); err != nil {
			return err
		}
	}
	paths, err := files.List(dir, "", "")
	if err != nil {
		return err
	}
	return changeOwner(dir, paths, from, to)
}

// changeOwner gives away some entries of a directory with all below them, and then the directory. It leaves out the
// files of other users than from, to which that one may have made links.
func changeOwner(dir string, paths []string, from, to files.Account) error {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return err
	}
	defer func() { _ = root.Close() }()
	give := func(name string, _ fs.DirEntry, err error) error {
		info, unknown := root.Lstat(name)
		if err != nil || unknown != nil {
			return cmp.Or(err, unknown)
		} else if stat, is := info.Sys().(*syscall.Stat_t); !is || stat.Uid != from.UID {
			return nil
		}
		return root.Lchown(name, int(to.UID), int(to.GID))
	}
	for _, path := range paths {
		if files.IsLink(path) {
			err = give(filepath.Base(path), nil, nil)
		} else {
			err = fs.WalkDir(root.FS(), filepath.Base(path), give)
		}
		if err != nil {
			return fmt.Errorf("give %s to user %s: %w", path, to.Name, err)
		}
	}
	return give(".", nil, nil)
}
