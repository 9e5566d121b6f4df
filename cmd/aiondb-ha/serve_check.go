package main

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/daemon"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/term"
)

// checkSettings prints how serve reads its settings. It opens none of the node's ports and leaves no file, so
// it can run beside the node.
func (a *app) checkSettings(flags *settings.Flags, asJSON bool) error {
	s, err := a.loadSettings(flags)
	if err != nil {
		return err
	}
	if err := errors.Join(checkTemplates(&s), checkAddresses(&s), checkPlaces(&s)); err != nil {
		return err
	}
	if secretKey.Match(s.Node.Credentials.Secret.Bytes()) {
		s.Warnings = append(s.Warnings, "the cluster secret begins with the name of its setting, which counts as part of "+
			"it: before the first start, leave only the secret in the file; later, rotate it (docs/operate/security.md)")
	}
	a.warn(s.Warnings)
	if engine, _ := engines.Named(s.Engine); engine.Check != nil && !s.Node.Witness {
		node := engines.Node{Settings: s, Environ: a.environ}
		if err := engine.Check(node, filepath.Join(s.Node.DataDir, engine.Dir)); err != nil {
			return err
		}
	}
	warnings, notes, err := daemon.Check(a.ctx, s, a.environ)
	if a.warn(warnings); err != nil {
		return err
	}
	s.Warnings = append(s.Warnings, warnings...)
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
		return a.object(map[string]any{"ok": true, "settings": values, "warnings": append([]string{}, s.Warnings...),
			"notes": append([]string{}, notes...)})
	}
	for _, note := range notes {
		tab.Row(a.style().Dim("note"), term.Safe(note))
	}
	tab.Row(a.style().Dim("verdict"), a.style().Green("the settings are valid"))
	return tab.Write(a.stdout, a.style())
}

var (
	// template matches what a template engine or a shell should have replaced.
	template = regexp.MustCompile(`\{\{.*\}\}|\{%.*%\}|\$\{.*\}|<%.*%>`)
	// secretKey matches a secret that was copied together with its key in a config file.
	secretKey = regexp.MustCompile(`(?i)^["']?auth[_-]?token["']?\s*[:=]`)
	// hostName matches a name that DNS or a hosts file can have. Its last label is no number.
	hostName = regexp.MustCompile(`^([\w-]+\.)*[\w-]*[A-Za-z_-][\w-]*\.?$`)
)

// checkTemplates rejects values with a placeholder. A path that exists as it is written may hold the node's data,
// and only adds a warning.
func checkTemplates(s *settings.Settings) error {
	var faults []error
	for _, row := range s.Describe() {
		if !template.MatchString(row[1]) {
			continue
		}
		text := fmt.Sprintf("%s: %q has a placeholder that nothing has replaced: fill it in", row[0], row[1])
		if _, err := os.Lstat(row[1]); err == nil {
			s.Warnings = append(s.Warnings, text)
		} else {
			faults = append(faults, errors.New(text))
		}
	}
	return errors.Join(faults...)
}

// checkAddresses rejects hosts that are neither an IP address nor a name, and two listeners on one port.
func checkAddresses(s *settings.Settings) error {
	var faults []error
	c := s.Node
	own := c.AdvertiseAddr
	if own == "" {
		own = c.Nodes[c.NodeID-1]
	}
	for _, setting := range []struct {
		name  string
		addrs []string
	}{{"cluster_nodes", c.Nodes}, {"join", c.Join}, {"advertise_addr", []string{c.AdvertiseAddr}},
		{"data_advertise_addr", []string{c.DatabaseAddr}}, {"api_addr", []string{s.APIAddr}},
		{"data_addr", []string{s.DataAddr}}} {
		for _, addr := range setting.addrs {
			host, _, err := net.SplitHostPort(addr)
			if _, notIP := netip.ParseAddr(host); err == nil && notIP != nil && !hostName.MatchString(host) {
				faults = append(faults, fmt.Errorf("%s: %q is neither an IP address nor the name of a host: correct it",
					setting.name, host))
			}
		}
	}
	for _, peer := range slices.Concat(c.Nodes, c.Join) {
		if mine, err := netip.ParseAddrPort(own); err == nil && !mine.Addr().IsLoopback() && onLoopback(peer) {
			s.Warnings = append(s.Warnings, fmt.Sprintf("the node at %s is on loopback, and this one at %s is not: "+
				"unless a tunnel leads there, list the address at which other machines reach it", peer, own))
		}
	}
	if samePort(s.APIAddr, c.BindAddr) {
		faults = append(faults, fmt.Errorf("api_addr: %s is the HA address of this node: choose another port", s.APIAddr))
	}
	if !c.Witness && samePort(s.DataAddr, c.BindAddr) {
		faults = append(faults, fmt.Errorf("data_addr: %s is the HA address of this node: choose another port", s.DataAddr))
	}
	if !c.Witness && samePort(s.DataAddr, s.APIAddr) {
		faults = append(faults, fmt.Errorf("data_addr: the API listens at %s too: choose another port", s.APIAddr))
	}
	return errors.Join(faults...)
}

func onLoopback(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

// samePort reports whether two addresses cannot both be listened on.
func samePort(a, b string) bool {
	hostA, portA, _ := net.SplitHostPort(a)
	hostB, portB, _ := net.SplitHostPort(b)
	return portA == portB && portA != "0" &&
		(hostA == hostB || net.ParseIP(hostA).IsUnspecified() || net.ParseIP(hostB).IsUnspecified())
}

// checkPlaces rejects a path that serve could not open. A missing directory only adds a warning, because a service
// manager may create it.
func checkPlaces(s *settings.Settings) error {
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
