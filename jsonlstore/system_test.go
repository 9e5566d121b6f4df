package jsonlstore

import (
	"errors"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/jsonlstore/vfs"
	"github.com/aiondb/aiondb-ha/jsonlstore/vfs/memfs"
)

func TestSystemWithoutLocksIsNamed(t *testing.T) {
	if err := checkSystem(vfs.OS{}, "aix"); !errors.Is(err, errors.ErrUnsupported) ||
		!strings.Contains(err.Error(), "on aix") {
		t.Errorf("on AIX: %v", err)
	}
	if err := errors.Join(checkSystem(vfs.OS{}, "windows"), checkSystem(memfs.New(), "aix")); err != nil {
		t.Error(err)
	}
}
