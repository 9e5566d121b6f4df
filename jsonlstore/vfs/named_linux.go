package vfs

import (
	"io/fs"
	"os"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// maxQuickPath bounds the names that take the fast path, in bytes.
const maxQuickPath = 512

// certainlyNames is the fast path of HasName. It asks for the inode number alone: once the times of a
// file have been read, Linux 6.13 and later update them at the next write, which slows that write down.
func certainlyNames(name string, opened fs.FileInfo) bool {
	want, ok := opened.Sys().(*syscall.Stat_t)
	var path [maxQuickPath]byte // unix.Statx would allocate it
	if !ok || copy(path[:], name) == len(path) {
		return false
	}
	var got unix.Statx_t
	cwd := unix.AT_FDCWD
	//nolint:gosec // both buffers outlive the call, and path ends with a zero
	_, _, errno := syscall.Syscall6(unix.SYS_STATX, uintptr(cwd), uintptr(unsafe.Pointer(&path)), 0, unix.STATX_INO,
		uintptr(unsafe.Pointer(&got)), 0)
	return errno == 0 && got.Ino == want.Ino &&
		unix.Mkdev(got.Dev_major, got.Dev_minor) == uint64(want.Dev) //nolint:unconvert // 32 bits on MIPS
}

// skipAccessTimes keeps reads from updating the inode, which the first read after each write would do. Only
// the owner of a file may ask for that; for others, reads are merely slower.
func skipAccessTimes(f *os.File) { _, _ = unix.FcntlInt(f.Fd(), unix.F_SETFL, unix.O_NOATIME) }
