package jsonlstore

import (
	"errors"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
)

func TestSystemWithoutLocksIsNamed(t *testing.T) {
	if err := checkSystem(vfs.OS{}, "windows"); !errors.Is(err, errors.ErrUnsupported) ||
		!strings.Contains(err.Error(), "on windows") {
		t.Errorf("on Windows: %v", err)
	}
	if err := errors.Join(checkSystem(vfs.OS{}, "darwin"), checkSystem(memfs.New(), "windows")); err != nil {
		t.Error(err)
	}
}
