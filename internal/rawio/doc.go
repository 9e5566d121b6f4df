// Package rawio reads and writes sockets without telling Go's scheduler of the system calls, which cannot block.
//
// In an idle process, each call that the scheduler knows of wakes its monitor thread, which then polls every 20 µs. For
// a heartbeat that costs more than the message. On a busy machine, the peer that a write wakes takes the processor, and
// the scheduler takes that for a blocked call and starts another thread.
//
// Only Linux has stable numbers for its system calls, so other systems use package net.
package rawio
