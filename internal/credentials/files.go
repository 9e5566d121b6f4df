package credentials

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	osuser "os/user"
	"runtime"
	"strconv"

	"github.com/aiondb/aiondb-ha/internal/textinput"
	"github.com/aiondb/aiondb-ha/protocol"
)

// MaxFileLen bounds the files that hold settings, secrets and certificates, in bytes.
const MaxFileLen = 1 << 20

// ReadFile reads a regular file of at most MaxFileLen bytes.
func ReadFile(path string) ([]byte, error) {
	info, err := os.Stat(path) // before Open, which would block on a named pipe
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	f, err := os.Open(path) //nolint:gosec // G304: the operator chooses the file
	if errors.Is(err, fs.ErrPermission) {
		name := userName()
		return nil, fmt.Errorf("%w: let the user %s read it: chown %s %s", err, name, name, path)
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	raw, err := io.ReadAll(io.LimitReader(f, MaxFileLen+1))
	if err == nil && len(raw) > MaxFileLen {
		err = fmt.Errorf("%s is larger than %d bytes", path, MaxFileLen)
	}
	return raw, err
}

// userName returns the name of the user that runs this process, or its number.
func userName() string {
	if u, err := osuser.Current(); err == nil {
		return u.Username
	}
	return strconv.Itoa(os.Geteuid())
}

// ReadPrivateFile is ReadFile for a secret: it rejects a file that every user of the
// machine may read or write. The error does not repeat the path of a missing file,
// because people sometimes pass the secret itself instead of its file.
func ReadPrivateFile(path string) ([]byte, error) {
	raw, err := ReadFile(path)
	var missing *fs.PathError
	if errors.As(err, &missing) && missing.Op != "open" { // before that, nothing shows that it is a path
		return nil, fmt.Errorf("the file cannot be opened (%w): set the path of the file", missing.Err)
	}
	if err == nil {
		err = CheckPrivate(path)
	}
	return raw, err
}

// CheckPrivate rejects a file that every user of the machine may read or write.
func CheckPrivate(path string) error {
	info, err := os.Stat(path)
	if err != nil {
		return err
	}
	if perm := info.Mode().Perm(); perm&0o007 != 0 && runtime.GOOS != "windows" {
		return fmt.Errorf("every user of this machine can access %s (mode %04o): run chmod 600 on it", path, perm)
	}
	return nil
}

// ReadPEM reads a file with certificates, however it was saved or indented.
func ReadPEM(path string) ([]byte, error) { return asPEM(ReadFile(path)) }

// ReadPrivatePEM is ReadPEM for a private key; see ReadPrivateFile.
func ReadPrivatePEM(path string) ([]byte, error) { return asPEM(ReadPrivateFile(path)) }

func asPEM(raw []byte, err error) ([]byte, error) {
	return bytes.TrimSpace(textinput.Unindent(raw)), err
}

// ReadToken reads the first token of a file of API tokens: the one that clients send.
func ReadToken(path string) (protocol.Secret, error) {
	raw, err := ReadPrivateFile(path)
	if err != nil {
		return protocol.Secret{}, err
	}
	for _, word := range words(raw) {
		return protocol.NewSecret(word), nil
	}
	return protocol.Secret{}, errors.New(path + " is empty, or has only comments")
}
