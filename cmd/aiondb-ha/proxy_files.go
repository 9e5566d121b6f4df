package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/proxy"
)

// membersFile returns where a proxy keeps the members, or "". The proxies of one user differ in their addresses.
func (a *app) membersFile(f proxyFlags) string {
	service, _, _ := strings.Cut(a.getenv("STATE_DIRECTORY"), ":")
	dir := cmp.Or(a.path(f.stateDir), service)
	switch {
	case dir != "":
	case filepath.IsAbs(a.getenv("XDG_STATE_HOME")):
		dir = filepath.Join(a.getenv("XDG_STATE_HOME"), "aiondb-ha")
	case filepath.IsAbs(a.getenv("HOME")):
		dir = filepath.Join(a.getenv("HOME"), ".local", "state", "aiondb-ha")
	default:
		return ""
	}
	sum := sha256.Sum256([]byte(f.listen))
	return filepath.Join(dir, fmt.Sprintf("proxy-members-%x.json", sum[:4]))
}

// renewProxy gives a proxy its token and its authorities whenever their files change, until ctx ends.
func (a *app) renewProxy(ctx context.Context, p *proxy.Proxy, in *input, renewedDir string, cfg proxy.Config) {
	quiet, used, usedServer, logged := *a, cfg.API, cfg.Server, ""
	quiet.stderr = io.Discard // the start has printed the warnings
	renew := func() error {
		paths, flags := a.renewedPaths(renewedDir), *in
		flags.node.tokenFile, flags.node.ca = paths.Replace(in.node.tokenFile), paths.Replace(in.node.ca)
		server := paths.Replace(cfg.Server)
		found, err := quiet.clientConfig(&flags, used.Timeout)
		if err != nil || found.Token.Equal(used.Token) && found.TLS.RootCAs.Equal(used.TLS.RootCAs) && server == usedServer {
			return err
		}
		if err := p.Renew(found, server); err != nil {
			return err
		}
		used, usedServer = found, server
		cfg.Logger.Info("new credentials are in use")
		return nil
	}
	every(ctx, pace.PollSlow, func() bool {
		if err := renew(); err == nil {
			logged = ""
		} else if err.Error() != logged {
			logged = err.Error()
			cfg.Logger.Warn("the new credentials are unusable, the old ones stay in use", "reason", err)
		}
		return true
	})
}

// renewedPaths replaces the paths of systemd's credentials by those of newer copies in dir. systemd copies credentials
// only when a service starts.
func (a *app) renewedPaths(dir string) *strings.Replacer {
	var pairs []string
	if first := a.getenv("CREDENTIALS_DIRECTORY"); first != "" && dir != "" {
		entries, _ := os.ReadDir(dir) // it is missing until the first reload
		for _, e := range entries {
			pairs = append(pairs, filepath.Join(first, e.Name()), filepath.Join(dir, e.Name()))
		}
	}
	return strings.NewReplacer(pairs...)
}
