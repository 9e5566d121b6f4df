package daemon

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// Program is the file from which a process has started. The zero value stands for an unknown one.
type Program struct {
	path string
	runs os.FileInfo
}

// OwnProgram returns the program of this process. It prefers the name by which the process was started, because an
// update may point a link to another file.
func OwnProgram() Program {
	path, _ := os.Executable() // "" is no file
	own := programAt(path)
	if named, err := exec.LookPath(os.Args[0]); err == nil {
		if link := programAt(named); os.SameFile(link.runs, own.runs) {
			return link
		}
	}
	return own
}

func programAt(path string) Program {
	runs, err := os.Stat(path)
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err != nil {
		return Program{}
	}
	return Program{path, runs}
}

// updateWarning returns a warning if another file has replaced the program, or "". It does not ask that file for its
// version, because a user with fewer rights than the node may have put it there.
func (p Program) updateWarning(version string) string {
	installed, err := os.Stat(p.path)
	if err != nil || installed.Size() == p.runs.Size() && installed.ModTime().Equal(p.runs.ModTime()) {
		return ""
	}
	age := "another"
	if installed.ModTime().After(p.runs.ModTime()) {
		age = "a newer"
	}
	return fmt.Sprintf("%s aiondb-ha is installed than the one that runs (%s): restart one node after the other, each "+
		"when the line `restart` of the status says that it is safe", age, version)
}
