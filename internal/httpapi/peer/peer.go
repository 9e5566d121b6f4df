// Package peer asks the kernel which user owns the other end of a TCP connection within this machine.
//
// Only Linux tells. On other systems, and whenever the answer is in doubt, the result is an error.
package peer

import "errors"

// ErrNotFound means that no process in this network namespace holds the other end. The client has closed it, is in
// another namespace, or has connected through address translation.
var ErrNotFound = errors.New("no process in the node's network namespace holds the client's socket")
