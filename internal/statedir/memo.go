package statedir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/textinput"
)

// memoName is the name of the file with the core.Memo. Older versions leave it alone.
const memoName = "progress.json"

// loadMemo returns the memo of a state directory, zero if it has none.
func loadMemo(dir string) (memo core.Memo, err error) {
	path := filepath.Join(dir, memoName)
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(textinput.Unindent(text), &memo)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return memo, fmt.Errorf("read how far this node had come: %s: %w: remove the file if the database and the state "+
			"directory are the latest ones of this node", path, err)
	}
	return memo, nil
}

// SaveMemo replaces the memo of the directory, durably.
func (f *Files) SaveMemo(memo core.Memo) error {
	text, err := json.Marshal(memo)
	if err != nil {
		return err
	}
	return replaceFile(f.dir, memoName, text)
}
