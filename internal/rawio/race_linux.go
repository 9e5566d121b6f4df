//go:build race

package rawio

import (
	"runtime"
	"unsafe"
)

// wire is the address on which the race detector orders each write before the later reads, as package syscall does.
var wire int64

// noteSend tells the race detector that the kernel is about to read p, which is not empty.
func noteSend(p []byte) {
	runtime.RaceReadRange(unsafe.Pointer(&p[0]), len(p))
	runtime.RaceReleaseMerge(unsafe.Pointer(&wire))
}

// noteReceive tells the race detector that the kernel has filled p.
func noteReceive(p []byte) {
	if len(p) > 0 {
		runtime.RaceWriteRange(unsafe.Pointer(&p[0]), len(p))
	}
	runtime.RaceAcquire(unsafe.Pointer(&wire))
}
