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

// version is set by the linker in releases.
var version = "dev"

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
