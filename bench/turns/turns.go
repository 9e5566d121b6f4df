// Package turns has what the programs share that compare two contestants on this machine.
package turns

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"syscall"
)

// Main runs a program until it ends or is interrupted. name stands before its errors.
func Main(name string, execute func(ctx context.Context, args []string, out, progress io.Writer) error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	progress := io.Discard // it has escape sequences
	if file, err := os.Stderr.Stat(); err == nil && file.Mode()&os.ModeCharDevice != 0 {
		progress = os.Stderr
	}
	err := execute(ctx, os.Args[1:], os.Stdout, progress)
	stop()
	if err != nil {
		fmt.Fprintf(os.Stderr, "%s: %v\n", name, err)
		os.Exit(1)
	}
}

// Take calls measure for each contestant once in every round. Each is first in every second round.
func Take(rounds int, names [2]string, progress io.Writer, measure func(who int) error) error {
	for round := range rounds {
		for turn := range names {
			who := (turn + round) % len(names)
			fmt.Fprintf(progress, "\r\033[Kround %d of %d: %s", round+1, rounds, names[who])
			if err := measure(who); err != nil {
				return fmt.Errorf("%s: %w", names[who], err)
			}
		}
	}
	fmt.Fprint(progress, "\r\033[K")
	return nil
}

// Median returns the median of some values.
func Median(values []float64) float64 {
	sorted := slices.Sorted(slices.Values(values))
	return sorted[len(sorted)/2]
}
