package main

import (
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/postgres/guard"
)

func (a *app) installGuardCommand() *cobra.Command {
	return a.data(&cobra.Command{Use: "install-guard", Short: "build and install the module aiondb_guard",
		Long: "The Debian package has the module for Debian's PostgreSQL. Elsewhere, run this as root on each machine,\n" +
			"and again after each update of aiondb-ha. One module serves all minor versions of PostgreSQL.\n" +
			"It needs a C compiler and the headers of the server, and names the package if one is missing.",
		Example: "sudo aiondb-ha postgres install-guard"}, setupInstallGuard)
}

func setupInstallGuard(fs *pflag.FlagSet) runner {
	bin := fs.String("pg-bin", "", "`DIR` of PostgreSQL's programs, as for serve")
	to := fs.String("to", "", "`DIR` for the module, to copy it to machines without a compiler "+
		"(default: PostgreSQL's libraries)")
	return func(a *app, in *input) (err error) {
		programs := a.path(*bin)
		if *bin == "" {
			if programs, err = postgres.FindBin(); err != nil {
				return err
			}
		}
		path, err := guard.Install(a.ctx, programs, a.path(*to))
		if err != nil {
			return err
		}
		next := "copy it to the directory of `pg_config --pkglibdir` on each machine"
		if *to == "" {
			next = "restart the node to load it"
			if found, err := postgres.FindGuard(programs); err != nil {
				return err
			} else if found == "" {
				return fmt.Errorf("the module is at %s, where a node does not look: copy it to %s/../lib", path, programs)
			}
		}
		return a.result(in, map[string]string{"path": path}, "built %s: %s", term.Safe(path), next)
	}
}
