package main

import (
	"errors"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/install"
	"github.com/aiondb/aiondb-ha/internal/settings"
)

// machineEnviron returns the environment with the settings of this machine's service: its node's, or else its proxy's.
// It returns nil if this user can read neither, or has named a config file.
func (a *app) machineEnviron() []string {
	if a.configDir == "" || a.variable(configEnv) != "" {
		return nil
	}
	path := filepath.Join(a.configDir, install.ConfigFile)
	if file, err := os.Open(path); err == nil {
		_ = file.Close() // nothing was read
		// An address in the environment names the node to ask, and not where this machine's node listens.
		isAddress := func(pair string) bool { return strings.HasPrefix(pair, apiEnv+"=") }
		environ, err := settings.ClientEnviron(append(slices.DeleteFunc(slices.Clone(a.environ), isAddress),
			configEnv+"="+path))
		if err != nil {
			a.warn([]string{err.Error()})
		}
		return environ
	}
	if defaults, err := install.ProxyEnviron(a.configDir); err == nil {
		return slices.Concat(defaults, slices.DeleteFunc(slices.Clone(a.environ), func(pair string) bool {
			return strings.HasSuffix(pair, "=") // it would hide a default
		}))
	}
	return nil
}

func (a *app) withEnviron(environ []string) *app {
	changed := *a
	changed.environ = environ
	return &changed
}

// withMachineNode returns a for the service of this machine, if the command names no node. Without TLS it takes only
// the address: another program could listen there, and must not get a token that the user has not given.
func (a *app) withMachineNode(node nodeFlags) *app {
	if node.api != "" || a.variable(apiEnv) != "" {
		return a
	}
	environ := a.machineEnviron()
	switch address := engines.Getenv(environ, apiEnv); {
	case address == "":
		return a
	case strings.HasPrefix(address, "http://"):
		return a.withEnviron(append(slices.Clone(a.environ), apiEnv+"="+address))
	}
	return a.withEnviron(environ)
}

// withMachineCredentials returns a with the credentials of this machine's service, if the command has none for the
// nodes that it names. It then trusts only the cluster's authority, so that no other server gets the token.
func (a *app) withMachineCredentials(node nodeFlags, nodes []*url.URL) *app {
	token, _, err := settings.ClientToken(a.environ)
	if node.token+node.tokenFile+node.ca+a.variable(apiCAEnv) != "" || token.Len() > 0 || err != nil ||
		len(settings.ClusterSecrets(a.environ)) > 0 ||
		slices.ContainsFunc(nodes, func(u *url.URL) bool { return u.Scheme != "https" }) {
		return a
	}
	if environ := a.machineEnviron(); environ != nil {
		a = a.withEnviron(environ)
		a.onlyOwnAuthority = true
	}
	return a
}

// machineHint returns advice for an error that the settings of this machine's service would have prevented, or "".
func (a *app) machineHint(err error) string {
	var answer *api.Error
	var silence *api.NoAnswerError
	refused := errors.As(err, &answer) && answer.Code == api.CodeUnauthorized
	if errors.Is(err, syscall.ECONNREFUSED) && errors.As(err, &silence) && a.configDir != "" &&
		silence.URL == engines.Getenv(a.machineEnviron(), apiEnv) {
		return "if the node of this machine does not start, `journalctl -u aiondb-ha` says why"
	}
	if a.configDir == "" || !refused && !(errors.As(err, &silence) && strings.HasPrefix(silence.URL, defaultAPI)) {
		return ""
	}
	path := filepath.Join(a.configDir, install.ConfigFile)
	switch _, err := os.Stat(path); {
	case errors.Is(err, fs.ErrPermission):
		return "for the service of this machine, run the command with sudo"
	case err == nil && refused:
		return "for the node of this machine, give --config " + path
	}
	return ""
}
