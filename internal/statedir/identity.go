package statedir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/textinput"
)

// identityName is the name of the file with the identity of the directory.
const identityName = "identity.json"

// loadIdentity returns the identity of a state directory, a new one if it has none.
func loadIdentity(dir string) (core.Identity, error) {
	path := filepath.Join(dir, identityName)
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return core.NewIdentity(), nil
	}
	var identity core.Identity
	if err == nil {
		err = json.Unmarshal(textinput.Unindent(text), &identity)
	}
	if err == nil && identity.ID == "" {
		err = errors.New("it names no identity")
	}
	if err != nil {
		return core.Identity{}, fmt.Errorf("read the identity of the state directory: %s: %w: restore the file, %s",
			path, err, orReplace)
	}
	return identity, nil
}

// SaveIdentity replaces the identity of the directory, durably.
func (f *Files) SaveIdentity(identity core.Identity) error {
	text, err := json.Marshal(identity)
	if err != nil {
		return err
	}
	return replaceFile(f.dir, identityName, text)
}

// replaceFile replaces a file in a directory, durably.
func replaceFile(dir, name string, text []byte) error {
	return durable.Replace(filepath.Join(dir, name), func(w io.Writer) error {
		_, err := w.Write(append(text, '\n'))
		return err
	})
}
