//go:build linux && cgo

package main

/*
#include <fcntl.h>
#include <signal.h>
#include <spawn.h>
#include <stdlib.h>

// spawn_unblocked starts a program that blocks no signal and does not ignore SIGPIPE. It returns an error number.
static int spawn_unblocked(pid_t *pid, char **argv, char **envp, int output) {
	sigset_t signals;
	posix_spawnattr_t attributes;
	posix_spawnattr_init(&attributes);
	posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF);
	sigemptyset(&signals);
	posix_spawnattr_setsigmask(&attributes, &signals);
	sigaddset(&signals, SIGPIPE);
	posix_spawnattr_setsigdefault(&attributes, &signals);

	posix_spawn_file_actions_t files;
	posix_spawn_file_actions_init(&files);
	int error = posix_spawn_file_actions_adddup2(&files, output, 1);
	if (!error) error = posix_spawn_file_actions_adddup2(&files, output, 2);
	if (!error) error = posix_spawn_file_actions_addopen(&files, 0, "/dev/null", O_RDONLY, 0);
	if (!error) error = posix_spawn(pid, argv[0], &files, &attributes, argv, envp);
	posix_spawn_file_actions_destroy(&files);
	posix_spawnattr_destroy(&attributes);
	return error;
}
*/
import "C"

import (
	"context"
	"io"
	"os"
	"os/exec"
	"syscall"
	"time"
	"unsafe"
)

// runUnblocked implements daemon.RunCommand. A child of os/exec would inherit the signal mask of the library's
// threads: it would not end at SIGTERM, and a shell would hang in wait.
func runUnblocked(ctx context.Context, cmd *exec.Cmd) ([]byte, error) {
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer reader.Close()
	child, err := spawn(cmd, writer)
	writer.Close()
	if err != nil {
		return nil, err
	}
	output := make(chan []byte)
	go func() {
		text, _ := io.ReadAll(reader) // it fails only at the deadline below
		output <- text
	}()
	defer context.AfterFunc(ctx, func() { _ = child.Kill() })() // Kill fails if the child has ended
	state, err := child.Wait()
	if err == nil && !state.Success() {
		err = &exec.ExitError{ProcessState: state}
	}
	_ = reader.SetReadDeadline(time.Now().Add(cmd.WaitDelay)) // every pipe supports deadlines
	return <-output, err
}

func spawn(cmd *exec.Cmd, output *os.File) (*os.Process, error) {
	argv, envp := cStrings(append([]string{cmd.Path}, cmd.Args[1:]...)), cStrings(cmd.Environ())
	defer freeStrings(argv)
	defer freeStrings(envp)
	var pid C.pid_t
	if errno := C.spawn_unblocked(&pid, &argv[0], &envp[0], C.int(output.Fd())); errno != 0 {
		return nil, &os.PathError{Op: "start", Path: cmd.Path, Err: syscall.Errno(errno)}
	}
	return os.FindProcess(int(pid))
}

// cStrings returns copies of texts for C, followed by NULL.
func cStrings(texts []string) []*C.char {
	list := make([]*C.char, len(texts)+1)
	for i, text := range texts {
		list[i] = C.CString(text)
	}
	return list
}

func freeStrings(list []*C.char) {
	for _, text := range list {
		C.free(unsafe.Pointer(text))
	}
}
