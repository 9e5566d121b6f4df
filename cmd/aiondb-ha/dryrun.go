package main

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/plan/ops/dry"
)

// withDryRun adds the flag --dry-run. With it, the command's context and its clients of the API change nothing.
func withDryRun(s setup) setup {
	return func(fs *pflag.FlagSet) runner {
		run := s(fs)
		on := fs.Bool("dry-run", false, "check everything, and change nothing")
		return func(a *app, in *input) error {
			if !*on {
				return run(a, in)
			}
			trial := *a
			trial.ctx = dry.With(a.ctx)
			err := run(&trial, in)
			if err == nil {
				fmt.Fprintln(a.stderr, "dry run: nothing was changed")
			}
			return err
		}
	}
}

func (a *app) dryRun() bool { return dry.Run(a.ctx) }

// would prints the result of a dry run that has passed. The text continues "would".
func (a *app) would(in *input, format string, args ...any) error {
	text := fmt.Sprintf(format, args...)
	return a.result(in, map[string]any{"dry_run": true, "would": text}, "would %s", text)
}

// change is requestLine for a call that changes something. After a dry run it prints would instead of line.
func change[T any](a *app, in *input, call func(*api.Client) (T, error), would, line func(T) string) error {
	if !a.dryRun() {
		return requestLine(a, in, call, line)
	}
	c, err := a.client(in)
	if err != nil {
		return err
	}
	answer, err := call(c)
	if err != nil {
		return err
	}
	return a.would(in, "%s", would(answer))
}

// always returns a text that does not depend on the answer.
func always[T any](text string) func(T) string { return func(T) string { return text } }
