package statedir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/aiondb/aiondb-ha/internal/textinput"
	"github.com/aiondb/aiondb-ha/jsonlstore"
)

// firstSecretName is the file with the key ID of the first secret that was recorded for the
// directory. The ID is public.
const firstSecretName = "first_key_id"

// recordSecret stores the key ID of the node's secret, unless one is stored.
func recordSecret(dir, keyID string) error {
	if _, err := os.Stat(filepath.Join(dir, firstSecretName)); keyID == "" || !errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return replaceFile(dir, firstSecretName, []byte(keyID))
}

// MayHaveUsed reports whether the node of a directory may have run with a secret under a
// version that took secrets byte for byte. Those versions recorded no key ID, and the first
// start after them records the secret that it continued with.
func MayHaveUsed(dir, keyID string) bool {
	if recorded, err := os.ReadFile(filepath.Join(dir, firstSecretName)); err == nil {
		return textinput.Trim(string(textinput.Decode(recorded))) == keyID
	}
	_, err := os.Stat(filepath.Join(dir, jsonlstore.LogFile))
	return err == nil
}
