//go:build !linux

package files

import "errors"

// inMemory fails, because only Linux has files without a directory.
func inMemory(_, _ string) (string, error) { return "", errors.ErrUnsupported }
