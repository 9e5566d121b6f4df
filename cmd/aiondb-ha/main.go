// Command aiondb-ha runs a node, controls a cluster, and reads and repairs the log on
// disk. See aiondb-ha help.
package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/install"
)

// version is the number of this release. The Makefile reads it here, and the linker can replace it.
var version = "v0.1.5"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // the second signal ends the program at once
	a := &app{
		ctx:     ctx,
		stdin:   os.Stdin,
		stdout:  os.Stdout,
		stderr:  os.Stderr,
		environ: os.Environ(),

		configDir: install.ConfigDir,
	}
	reapOrphans(func() { os.Exit(a.run(os.Args[1:])) })
}
