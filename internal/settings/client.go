package settings

import (
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
)

// ClientEnviron returns environ with the variables by which a client reaches the node of the
// config file that environ names. Variables that are set already stay.
func ClientEnviron(environ []string) ([]string, error) {
	l := newLoader(&Flags{}, environ)
	var s Settings
	l.fields(&s)
	l.addresses(&s)
	if l.partial || s.APIAddr == "" {
		return nil, errors.Join(l.faults.list...)
	}
	cert, _ := l.setting("api-tls-cert")
	scheme := "http://"
	if l.boolean("api-tls", s.APITLS || !isLoopback(s.APIAddr) || cert != "") {
		scheme = "https://"
	}
	defaults := []string{EnvPrefix + "API_ADDR=" + scheme + dialable(s.APIAddr)}
	if l.boolean("api-require-token", false) {
		defaults = append(defaults, EnvPrefix+"API_REQUIRE_TOKEN=true")
	}
	return slices.Concat(defaults, environ), nil
}

// DataDir returns the data directory that environ or its config file sets, "" if neither does.
func DataDir(environ []string) string {
	var s Settings
	newLoader(&Flags{}, environ).fields(&s)
	return s.Node.DataDir
}

// dialable returns the address at which this machine reaches a listener.
func dialable(addr string) string {
	if host, port, err := net.SplitHostPort(addr); err == nil && net.ParseIP(host).IsUnspecified() {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return addr
}

// apiURL reduces a URL in api-addr to the address to listen on, and reports whether it asks for TLS.
//
// The commands read the same variable, so a URL or a list there may name other nodes. It
// counts only if it can mean this node and the config file has no address.
func (l *loader) apiURL(others []string) (tls bool) {
	v, _ := l.get("api-addr")
	scheme, addr, isURL := strings.Cut(strings.ToLower(v.text), "://")
	addr = strings.TrimSuffix(addr, "/")
	_, inFile := l.layers[fromFile]["api-addr"]
	ofOther := slices.ContainsFunc(others, func(node string) bool {
		return isLoopback(node) && portOf(node)+apiPortOffset == portOf(addr)
	})
	switch {
	case v.layer == fromEnviron && (strings.Contains(v.text, ",") || isURL && (inFile || ofOther || !isLoopback(addr))):
		if !inFile {
			l.warn("%s names nodes for the commands, and this node does not listen there: that needs HOST:PORT", v.from)
		}
		delete(l.layers[fromEnviron], "api-addr")
		return l.apiURL(others)
	case isURL && (scheme == "http" || scheme == "https"):
		v.text = addr
		l.layers[v.layer]["api-addr"] = v
	}
	return scheme == "https"
}

// portOf returns the port of an address, 0 if it has none.
func portOf(addr string) int {
	_, text, _ := net.SplitHostPort(addr)
	port, _ := strconv.Atoi(text)
	return port
}
