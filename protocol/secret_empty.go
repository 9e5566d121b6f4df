package protocol

import (
	"fmt"
	"runtime"
	"strings"
	"sync/atomic"
)

// emptyReads is the state of RejectEmptySecrets. It belongs to the process, because an empty Secret is a zero value
// and refers to nothing.
var emptyReads struct {
	first  atomic.Pointer[string] // file and line of the program's first read
	advice atomic.Pointer[string] // nil: reads are allowed
}

// RejectEmptySecrets keeps a program from deriving a key or a password from an empty secret. If the program has
// already called Bytes on one, it returns an error with that line and the advice. Otherwise such a call panics from now
// on, with the same text. Calls from the packages of this module are exempt.
//
// ha.Open calls it when a secret is in Config.Credentials alone, because the field Config.Secret then reads as empty.
func RejectEmptySecrets(advice string) error {
	if line := emptyReads.first.Load(); line != nil {
		return emptyReadError(*line, advice)
	}
	emptyReads.advice.Store(&advice)
	return nil
}

func emptyReadError(line, advice string) error {
	return fmt.Errorf("%s reads the bytes of an empty secret: %s", line, advice)
}

// noteEmptyRead records or rejects the call of Secret.Bytes that has called it.
func noteEmptyRead() {
	const module = "github.com/aiondb/aiondb-ha"
	const skip = 3 // Callers, noteEmptyRead and Bytes
	var pcs [1]uintptr
	caller, _ := runtime.CallersFrames(pcs[:runtime.Callers(skip, pcs[:])]).Next()
	if strings.HasPrefix(caller.Function, module+"/") || strings.HasPrefix(caller.Function, module+".") {
		return
	}
	line := fmt.Sprintf("%s:%d", caller.File, caller.Line)
	if advice := emptyReads.advice.Load(); advice != nil {
		panic(emptyReadError(line, *advice))
	}
	emptyReads.first.CompareAndSwap(nil, &line)
}
