package files

import (
	"os"
	"path/filepath"
	"testing"
)

func TestAccountReadsOnlyItsOwnFiles(t *testing.T) {
	path := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(path, []byte("text"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, other := range []int{0, 1} {
		account := Account{Other: true, UID: uint32(os.Getuid() + other)} //nolint:gosec // G115: it is an ID
		if text, err := account.ReadFile(path); (string(text) == "text") != (other == 0) {
			t.Errorf("the user %d reads %q: %v", account.UID, text, err)
		}
	}
}
