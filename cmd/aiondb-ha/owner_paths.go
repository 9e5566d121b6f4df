package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/term"
)

// maxLinks bounds the symbolic links that checkLinks follows, as the kernel does.
const maxLinks = 40

// checkLinks rejects, for root, a path with a user's symbolic link to something that this user does not own. The
// user could otherwise choose which files root reads or replaces.
func checkLinks(path string) error {
	if os.Geteuid() != 0 {
		return nil
	}
	at := string(filepath.Separator)
	if !filepath.IsAbs(path) {
		at = "."
	}
	names := strings.Split(path, string(filepath.Separator))
	for links := 0; len(names) > 0 && links < maxLinks; {
		next := filepath.Join(at, names[0])
		names = names[1:]
		target, err := os.Readlink(next)
		if err != nil { // no link; if it is missing, the command says so
			at = next
			continue
		}
		if err := checkLink(next, target); err != nil {
			return err
		}
		if links++; filepath.IsAbs(target) {
			at = string(filepath.Separator)
		}
		names = append(strings.Split(target, string(filepath.Separator)), names...)
	}
	return nil
}

func checkLink(link, target string) error {
	info, err := os.Lstat(link)
	if err != nil {
		return err
	}
	if o := ownerIn(info, link); o.uid != 0 && o.uid != ownerOf(link).uid {
		return fmt.Errorf("%s is a link of %s to %s, which that user does not own: "+
			"remove the link, or name its target if you mean it", term.Safe(link), o, term.Safe(target))
	}
	return nil
}

// checkLinksIn applies checkLinks to path and, if that is a directory, to the links in it.
func checkLinksIn(path string) error {
	err := checkLinks(path)
	if err != nil {
		return err
	}
	entries, _ := os.ReadDir(path) // the command reports an error better
	for _, entry := range entries {
		if entry.Type() == fs.ModeSymlink {
			err = errors.Join(err, checkLinks(filepath.Join(path, entry.Name())))
		}
	}
	return err
}

// behindRoot reports whether a directory that only root may enter leads to path, as with the volume of a container.
// Directories below one of another user do not count, because that user could have moved them there.
func behindRoot(path string) bool {
	const othersEnter = 0o001
	path, err := filepath.Abs(path)
	if err != nil {
		return false
	}
	at := string(filepath.Separator)
	for name := range strings.SplitSeq(filepath.Dir(path), at) {
		at = filepath.Join(at, name)
		info, err := os.Stat(at)
		if err != nil || ownerIn(info, at).uid != 0 {
			return false
		}
		if info.Mode()&othersEnter == 0 {
			return true
		}
	}
	return false
}
