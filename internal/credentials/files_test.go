package credentials

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

func TestReadToken(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tokens")
	write(t, path, []byte("\n "+adminToken+"\n"+viewToken+"\n"))
	s, err := ReadToken(path)
	if err != nil || string(s.Bytes()) != adminToken {
		t.Errorf("%q, %v", s.Bytes(), err)
	}
	write(t, path, []byte(" \n"))
	if _, err := ReadToken(path); err == nil {
		t.Error("an empty file was accepted as a token file")
	}
}

func TestUnusableSecretFiles(t *testing.T) {
	dir := t.TempDir()
	public, large := filepath.Join(dir, "public"), filepath.Join(dir, "large")
	write(t, public, []byte(testSecret))
	if err := os.Chmod(public, 0o604); err != nil {
		t.Fatal(err)
	}
	write(t, large, make([]byte, MaxFileLen+1))
	wants := map[string]string{dir: "not a regular file", large: "larger than", testSecret: "cannot be opened"}
	if runtime.GOOS != "windows" {
		wants[public] = "mode 0604"
	}
	if os.Geteuid() > 0 { // root may read everything, and Windows has no such modes
		foreign := filepath.Join(dir, "foreign")
		write(t, foreign, []byte(testSecret))
		if err := os.Chmod(foreign, 0); err != nil {
			t.Fatal(err)
		}
		wants[foreign] = "permission denied: let the user " + userName() + " read it: chown " + userName() + " " + foreign
	}
	for path, want := range wants {
		_, err := ReadToken(path)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), testSecret) {
			t.Errorf("%s: got %v, want %q", path, err, want)
		}
	}
}
