package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/term"
)

// checkSettings prints how serve reads its settings. It opens no port and writes no file, so
// it can run beside the node.
func (a *app) checkSettings(flags *settings.Flags, asJSON bool) error {
	s, err := a.loadSettings(flags)
	if err != nil {
		return err
	}
	if err := checkPlaces(&s); err != nil {
		return err
	}
	a.warn(s.Warnings)
	if engine, _ := engines.Named(s.Engine); engine.Check != nil && !s.Node.Witness {
		node := engines.Node{Settings: s, Environ: a.environ}
		if err := engine.Check(node, filepath.Join(s.Node.DataDir, engine.Dir)); err != nil {
			return err
		}
	}
	identity, err := credentials.Set(s.Node.Credentials).Identity(s.Node.NodeID)
	if err != nil {
		return err
	}
	tokens := s.Node.Credentials.API
	rows := append(s.Describe(), [2]string{"secret_key_id", identity.KeyIDs()[0]},
		[2]string{"api_tokens", fmt.Sprintf("%d admin, %d read", len(tokens.Admin), len(tokens.Read))})
	tab, values := term.NewTable(), map[string]string{}
	for _, row := range rows {
		tab.Row(a.style().Dim(row[0]), term.Safe(row[1]))
		values[row[0]] = row[1]
	}
	if asJSON {
		return a.object(map[string]any{"ok": true, "settings": values, "warnings": append([]string{}, s.Warnings...)})
	}
	tab.Row(a.style().Dim("verdict"), a.style().Green("the settings are valid"))
	return tab.Write(a.stdout, a.style())
}

// checkPlaces rejects an address or a path that serve could not open. A missing directory only adds a warning,
// because a service manager may create it.
func checkPlaces(s *settings.Settings) error {
	if s.APIAddr == s.Node.BindAddr {
		return fmt.Errorf("api_addr: %s is the HA address of this node: choose another port", s.APIAddr)
	}
	state := s.Node.StateDir()
	for _, place := range [][2]string{{"data_dir", state}, {"lease_file", filepath.Dir(s.Node.LeaseFile)},
		{"fencing_token_path", filepath.Dir(s.Node.FencingTokenPath)}} {
		name, dir := place[0], place[1]
		if name == "lease_file" && !filepath.IsAbs(dir) {
			dir = filepath.Join(state, dir)
		}
		switch _, err := os.Stat(dir + "/"); {
		case errors.Is(err, syscall.ENOTDIR):
			return fmt.Errorf("%s: a file is in the way of the directory %s: choose another path", name, dir)
		case errors.Is(err, os.ErrNotExist) && !strings.HasPrefix(state+"/", dir+"/"): // serve creates those
			s.Warnings = append(s.Warnings, fmt.Sprintf("%s: %s does not exist: create it before the start", name, dir))
		}
	}
	return nil
}

func (a *app) warn(warnings []string) {
	for _, w := range warnings {
		fmt.Fprintln(a.stderr, "aiondb-ha: warning: "+term.Safe(w))
	}
}
