// Command aiondb measures what a cluster of three nodes on this machine costs beside a lone AionDB server: in
// throughput, in the pause after a kill, and in memory.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/bench/turns"
	"github.com/aiondb/aiondb-ha/internal/engines"
)

type options struct {
	binary, old            string
	server, dir            string
	rounds, megabytes      int
	kills, sizeMB, vectors int
	length                 time.Duration
}

func main() { turns.Main("bench/aiondb", execute) }

func execute(ctx context.Context, args []string, out, progress io.Writer) (err error) {
	var o options
	flags := flag.NewFlagSet("aiondb", flag.ContinueOnError)
	flags.SetOutput(progress)
	flags.StringVar(&o.binary, "binary", "../bin/aiondb-ha", "the `program` aiondb-ha")
	flags.StringVar(&o.old, "old", "", "compare with this `program` of an earlier release, and not with a lone server")
	flags.StringVar(&o.dir, "dir", "", "`directory` for the data (default: the system's temporary directory)")
	list := flags.String("parts", "rates,rows,vectors", "what to measure: rates, the pause with rows or vectors, growth")
	flags.IntVar(&o.rounds, "rounds", 7, "make each measurement of rates and growth this many times, and print medians")
	flags.DurationVar(&o.length, "length", 2*time.Second, "the length of a measurement of throughput")
	flags.IntVar(&o.kills, "kills", 3, "the number of kills with rows and with vectors")
	flags.IntVar(&o.sizeMB, "size", 200, "the `MB` of the part rows")
	flags.IntVar(&o.vectors, "vectors", 20_000, "the `number` of vectors")
	flags.IntVar(&o.megabytes, "growth", 1000, "the part growth compares this many `MB` of updates with a tenth")
	if err := flags.Parse(args); err != nil {
		return err
	}
	if min(o.rounds, o.kills, o.sizeMB, o.vectors, o.megabytes) < 1 || o.length <= 0 {
		return errors.New("-rounds, -length, -kills, -size, -vectors and -growth must be above 0")
	}
	parts := strings.Split(*list, ",")
	for _, part := range parts {
		if !slices.Contains([]string{"rates", "rows", "vectors", "growth"}, part) {
			return fmt.Errorf("-parts: %q is unknown: want rates, rows, vectors or growth", part)
		}
	}
	if o.old != "" && slices.Contains(parts, "growth") {
		return errors.New("-old does not compare the part growth: run that part without it")
	}
	if o.server, err = engines.AionDBBin(); err != nil {
		return errors.New("set AIONDB_BIN to the program of an optimized AionDB server")
	}
	for _, part := range parts {
		if err := measure(ctx, o, part, out, progress); err != nil {
			return fmt.Errorf("%s: %w", part, err)
		}
	}
	return nil
}

// measure runs a part on a new cluster.
func measure(ctx context.Context, o options, part string, out, progress io.Writer) (err error) {
	if o.dir, err = os.MkdirTemp(o.dir, "bench-aiondb-"); err != nil {
		return err
	}
	defer func() {
		if err != nil && ctx.Err() == nil {
			err = fmt.Errorf("%w; the logs are in %s", err, o.dir)
		} else {
			err = cmp.Or(err, os.RemoveAll(o.dir))
		}
	}()
	data := rowData(rows)
	switch part {
	case "rows":
		data = rowData(o.sizeMB * 1e6 / rowBytes)
	case "vectors":
		data = vectorData(o.vectors)
	}
	fmt.Fprintf(progress, "\r\033[Kloading %s", data.name)
	c, err := startCluster(ctx, o, data)
	if fmt.Fprint(progress, "\r\033[K"); err != nil {
		return err
	}
	defer c.Shutdown(true)
	switch {
	case o.old != "":
		return c.compareWithRelease(ctx, part, out, progress)
	case part == "rates":
		return c.compareRates(ctx, out, progress)
	case part == "growth":
		return c.growth(ctx, out)
	}
	return c.comparePauses(ctx, out, progress)
}
