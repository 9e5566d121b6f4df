//go:build !linux

package network

import (
	"errors"
	"os/exec"
)

// Copy fails on systems without namespaces.
func Copy(...string) (*exec.Cmd, error) { return nil, errors.New("only Linux has namespaces") }
