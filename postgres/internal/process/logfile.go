package process

import (
	"cmp"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"
)

func fileSize(path string) int64 {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return info.Size()
}

// MaxLogTail limits how much of a log is read.
const MaxLogTail = 64 << 10

// LogTail returns the last part of a log.
func LogTail(path string) string {
	f, err := os.Open(path)
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	size := fileSize(path)
	text := make([]byte, min(size, MaxLogTail))
	n, _ := f.ReadAt(text, size-int64(len(text))) // what could be read is enough for a message
	return string(text[:n])
}

// LastComplaint returns why a server may have ended: a recent fatal error, or else the last message of the log without
// the lines that show a statement. It is for messages: no decision depends on the log.
func LastComplaint(path string) (last string) {
	const recentLines = 12
	lines := strings.Split(LogTail(path), "\n")
	for i, line := range slices.Backward(lines) {
		if i >= len(lines)-recentLines && (strings.Contains(line, "FATAL:") || strings.Contains(line, "PANIC:")) {
			return line
		} else if line != "" && line[0] != '\t' && !strings.Contains(line, "STATEMENT: ") {
			last = cmp.Or(last, line)
		}
	}
	return last
}

// MaxLogBytes is the size at which the server's log is rotated.
const MaxLogBytes = 32 << 20

// rotatedSuffix ends the name of the file with the older part of a log.
const rotatedSuffix = ".1"

// RotateLog moves the contents of a log that exceeds limit to the file with the suffix ".1". The server's
// processes keep the log open, so it is copied and truncated.
func RotateLog(path string, limit int64) error {
	if fileSize(path) <= limit {
		return nil
	}
	log, err := os.OpenFile(path, os.O_RDWR|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer log.Close()
	old, err := os.OpenFile(path+rotatedSuffix, os.O_WRONLY|os.O_CREATE|os.O_TRUNC|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	if _, err = io.Copy(old, log); err == nil {
		err = log.Truncate(0)
	}
	return errors.Join(err, old.Close())
}
