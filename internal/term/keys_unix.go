//go:build linux || darwin || freebsd || netbsd || openbsd || dragonfly

package term

import (
	"context"
	"errors"
	"io"
	"os"

	"golang.org/x/sys/unix"
)

// ReadKeys calls press with the bytes of each read from a terminal, without Enter and without
// echo, until ctx ends. Then it restores the terminal. Ctrl-C still sends its signal. It returns
// at once if in is no terminal, or the process runs in the background.
func ReadKeys(ctx context.Context, in io.Reader, press func(read []byte)) {
	f, is := in.(*os.File)
	if !is {
		return
	}
	fd := int(f.Fd())
	before, err := unix.IoctlGetTermios(fd, getTermios)
	if group, _ := unix.IoctlGetInt(fd, unix.TIOCGPGRP); err != nil || group != unix.Getpgrp() {
		return
	}
	single := *before
	single.Lflag &^= unix.ICANON | unix.ECHO
	single.Cc[unix.VMIN], single.Cc[unix.VTIME] = 0, 1 // a read returns after a tenth of a second
	defer func() { _ = unix.IoctlSetTermios(fd, setTermios, before) }()
	// The mode is set before each read, because a shell resets it at Ctrl-Z.
	for keys := make([]byte, 256); ctx.Err() == nil && unix.IoctlSetTermios(fd, setTermios, &single) == nil; {
		n, err := unix.Read(fd, keys)
		if err != nil && !errors.Is(err, unix.EINTR) {
			return
		}
		if n > 0 {
			press(keys[:n])
		}
	}
}
