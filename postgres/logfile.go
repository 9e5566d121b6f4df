package postgres

import (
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

// maxLogTail limits how much of a log is read.
const maxLogTail = 64 << 10

// readFrom returns the contents of a log after offset, or the last part of it.
func readFrom(path string, offset int64) string {
	f, err := os.Open(path)
	if err != nil {
		return err.Error()
	}
	defer f.Close()
	size := fileSize(path)
	offset = max(offset, size-maxLogTail)
	text := make([]byte, max(size-offset, 0))
	n, _ := f.ReadAt(text, offset) // what could be read is enough for a message
	return string(text[:n])
}

// lastLine returns the last message of a log, without the lines that show a statement.
func lastLine(path string) string {
	last := ""
	for line := range strings.Lines(readFrom(path, 0)) {
		if line = strings.TrimRight(line, "\n"); line != "" && line[0] != '\t' && !strings.Contains(line, "STATEMENT: ") {
			last = line
		}
	}
	return last
}

// lastComplaint returns why a server may have ended. It is for messages: no decision depends on the log.
func lastComplaint(path string) string {
	const recentLines = 12
	lines := strings.Split(readFrom(path, 0), "\n")
	for _, line := range slices.Backward(lines[max(len(lines)-recentLines, 0):]) {
		if strings.Contains(line, "FATAL:") || strings.Contains(line, "PANIC:") {
			return line
		}
	}
	return lastLine(path)
}

// maxLogBytes is the size at which the server's log is rotated.
const maxLogBytes = 32 << 20

// rotateLog moves the contents of a log that exceeds limit to the file with the suffix ".1". The server's
// processes keep the log open, so it is copied and truncated.
func rotateLog(path string, limit int64) error {
	if fileSize(path) <= limit {
		return nil
	}
	log, err := os.OpenFile(path, os.O_RDWR|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return err
	}
	defer log.Close()
	old, err := os.OpenFile(path+".1", os.O_WRONLY|os.O_CREATE|os.O_TRUNC|syscall.O_NOFOLLOW, 0o600)
	if err != nil {
		return err
	}
	if _, err = io.Copy(old, log); err == nil {
		err = log.Truncate(0)
	}
	return errors.Join(err, old.Close())
}
