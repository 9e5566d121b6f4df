package main

import (
	"os"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/textinput"
)

const configEnv = settings.EnvPrefix + "CONFIG"

// withConfig returns a for the node of a config file. path is "" for the file in the
// environment, if there is one. Only the node's user may be able to read that one, so its
// faults do not stop a command.
func (a *app) withConfig(path string) (*app, error) {
	environ := a.environ
	if path != "" {
		// The flag names a node, so it wins over an address in the environment.
		isAddress := func(pair string) bool { return strings.HasPrefix(pair, apiEnv+"=") }
		environ = append(slices.DeleteFunc(slices.Clone(environ), isAddress), configEnv+"="+path)
	} else if a.variable(configEnv) == "" {
		return a, nil
	}
	environ, err := settings.ClientEnviron(environ)
	if err != nil && path == "" {
		a.warn([]string{err.Error()})
		return a, nil
	}
	configured := *a
	configured.environ = environ
	return &configured, err
}

// variable returns a variable without quotes and comment.
func (a *app) variable(name string) string { return textinput.Value(a.getenv(name)) }

// path expands the home directory in an argument, as shells do not in --flag=~/file.
func (a *app) path(text string) string {
	expanded, err := textinput.Path(text, a.getenv("HOME"))
	if _, missing := os.Lstat(text); err != nil || missing == nil {
		return text
	}
	return expanded
}
