package daemon

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/hosts"
	"github.com/aiondb/aiondb-ha/internal/settings"
)

// lookupLimit is how long Check waits for the name server, for all addresses together.
const lookupLimit = 3 * time.Second

// Check looks for what would keep a node from working on this machine. It leaves nothing on disk and opens none of
// the node's ports, so it can run beside the node.
//
// Settings may be checked on another machine. What this machine lacks is then only a note, because it says nothing
// about the node. A fault of this user is a warning unless the node's directory is this user's too.
// provided has the keys of the paths that a service manager will prepare. They cause no warning about the way of start.
func Check(ctx context.Context, s settings.Settings, environ []string,
	provided ...string) (warnings, notes []string, err error) {
	here, found := inspectAddresses(ctx, s)
	found.Add(engines.Perhaps, "data_dir", checkOwners(s.Node)) // root may check the node of a service
	found.Add(engines.ThisMachine, "", checkData(s))
	found = append(found, inspectFiles(s)...)
	if engine, _ := engines.Named(s.Engine); engine.Inspect != nil && !s.Node.Witness {
		node := engines.Node{Settings: s, Environ: environ}
		found = append(found, engine.Inspect(ctx, node, filepath.Join(s.Node.DataDir, engine.Dir))...)
	}
	if ctx.Err() != nil {
		return nil, nil, errors.New("the check was interrupted")
	}
	_, info := nearest(s.Node.StateDir())
	mine := info != nil && engines.Owner(info) == os.Geteuid()
	var faults []error
	for _, f := range found {
		text := strings.ReplaceAll(f.Err.Error(), "\n", "; ")
		switch {
		case f.Scope != engines.Everywhere && !here:
			notes = append(notes, "if the node is to run on this machine: "+text)
		case f.Scope == engines.Perhaps && slices.Contains(provided, f.Key):
		case f.Scope == engines.Perhaps:
			warnings = append(warnings, text)
		case f.Scope == engines.ThisUser && !mine:
			warnings = append(warnings, "if the node is to run as this user: "+text)
		default:
			faults = append(faults, f.Err)
		}
	}
	return warnings, notes, errors.Join(faults...)
}

// inspectAddresses checks the addresses at which the node listens. here reports whether the node belongs on this
// machine: its HA address or its state directory is here.
func inspectAddresses(ctx context.Context, s settings.Settings) (here bool, found engines.Findings) {
	ctx, cancel := context.WithTimeout(ctx, lookupLimit)
	defer cancel()
	c := s.Node
	listeners := []struct{ what, option, addr string }{
		{"HA", "bind-addr", c.BindAddr}, {"API", "api-addr", s.APIAddr}, {"data", "data-addr", s.DataAddr}}
	if c.Witness {
		listeners = listeners[:2]
	}
	tried := map[string]error{} // by host
	for i, l := range listeners {
		if os.Geteuid() != 0 { // a service manager may grant the right
			found.Add(engines.Perhaps, settings.Option{Name: l.option}.FileKey(), engines.CheckPrivilegedPort(l.addr))
		}
		if _, done := tried[hostOf(l.addr)]; done {
			continue
		}
		err := engines.CheckHost(ctx, l.what, l.option, l.addr)
		tried[hostOf(l.addr)] = err
		scope := engines.ThisMachine
		if dns := (*net.DNSError)(nil); errors.As(err, &dns) && (i == 0 || !dns.IsNotFound) {
			scope = engines.Perhaps // a start waits for the name of its HA address
		} else if i == 0 && err != nil {
			err = cmp.Or(checkNodeID(ctx, c), err)
		}
		found.Add(scope, "", err)
	}
	found.Add(engines.ThisMachine, "", unreachableNode(ctx, hosts.System, s))
	for _, warning := range unreachablePorts(ctx, hosts.System, s) {
		found.Add(engines.Perhaps, "", warning)
	}
	if _, err := os.Stat(c.StateDir()); err == nil {
		return true, found
	}
	here = tried[hostOf(c.BindAddr)] == nil
	if ip := net.ParseIP(hostOf(c.BindAddr)); here && (ip.IsUnspecified() || ip.IsLoopback()) { // every machine has those
		here = engines.CheckHost(ctx, "HA", "advertise-addr", ownAddresses(s).Advertise) == nil
	}
	return here, found
}

func hostOf(addr string) string {
	host, _, _ := net.SplitHostPort(addr) // the settings are valid
	return host
}
