package settings

import (
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/credentials"
)

// Default ports of the API and the database, as offsets from the HA port.
const (
	apiPortOffset  = 100
	dataPortOffset = 200
)

// addresses reads where to listen and what to advertise.
func (l *loader) addresses(out *Settings) {
	c := &out.Node
	c.AdvertiseAddr = l.text("AdvertiseAddr", "advertise-addr")
	advertised := c.AdvertiseAddr
	if advertised == "" && c.NodeID >= 1 && uint64(c.NodeID) <= uint64(len(c.Nodes)) {
		advertised = c.Nodes[c.NodeID-1]
	}
	host, port := "", ha.DefaultPort
	if h, p, err := net.SplitHostPort(advertised); err == nil {
		host = h
		if n, err := strconv.ParseUint(p, 10, 16); err == nil {
			port = int(n)
		}
	}
	host, port = l.bind(host, port)
	if host != "" {
		c.BindAddr = net.JoinHostPort(host, strconv.Itoa(port))
	}
	out.APITLS = l.apiURL(slices.DeleteFunc(slices.Clone(c.Nodes), func(node string) bool { return node == advertised }))
	_, out.APIAddrSet = l.get("api-addr")
	out.APIAddr = l.listen("api-addr", "127.0.0.1", port, apiPortOffset)
	out.DataAddr = l.listen("data-addr", host, port, dataPortOffset)
	if out.APIAddr != "" && out.APIAddr == out.DataAddr && !strings.HasSuffix(out.APIAddr, ":0") {
		_, where := l.setting("data-addr")
		l.faults.add("%s: the API listens at %s too: choose another port", where, out.DataAddr)
	}
	if h, p, err := net.SplitHostPort(c.DatabaseAddr); err == nil { // Config.Validate reports the rest
		if n, err := strconv.ParseUint(p, 10, 16); err != nil || n == 0 || h == "" || net.ParseIP(h).IsUnspecified() {
			l.explain("DatabaseAddr", fmt.Errorf("others cannot dial %q: name a host, and a port from 1 to 65535",
				c.DatabaseAddr))
		}
	}
}

// bind reads the address and port that the HA port listens on. host and port are
// the advertised ones.
func (l *loader) bind(host string, port int) (string, int) {
	portText, portWhere := l.setting("port")
	n, havePort := l.number("port")
	if havePort {
		port = int(n)
	}
	text := l.text("BindAddr", "bind-addr")
	if text == "" {
		return host, port
	}
	h, p, err := net.SplitHostPort(text)
	if err != nil { // no port
		if ip, ipErr := netip.ParseAddr(text); ipErr == nil {
			return ip.String(), port // including an IPv6 address without brackets
		}
		if _, _, err := net.SplitHostPort(text + ":1"); err != nil {
			l.explain("BindAddr", fmt.Errorf("%q is not an address: want host or host:port", text))
			l.origins["BindAddr"] = alreadyReported
		}
		return text, port
	}
	bindPort, err := strconv.ParseUint(p, 10, 16)
	switch {
	case err != nil || bindPort == 0:
		l.explain("BindAddr", fmt.Errorf("%q: the port must be a number from 1 to 65535", text))
	case havePort && int(bindPort) != port:
		l.explain("BindAddr", fmt.Errorf("port %d contradicts %s, %s: unset one", bindPort, portWhere, portText))
	default:
		port = int(bindPort)
	}
	if h == "" {
		h = "0.0.0.0"
	}
	return h, port
}

// listen reads an address to listen on. Port 0 lets the system choose one.
func (l *loader) listen(name, host string, haPort, offset int) string {
	text, where := l.setting(name)
	if text == "" {
		if haPort+offset > 65535 {
			l.faults.add("%s: missing: its default is HA port %d + %d, which is too high: set it", where, haPort, offset)
			return ""
		}
		return net.JoinHostPort(host, strconv.Itoa(haPort+offset))
	}
	h, p, err := net.SplitHostPort(text)
	if err != nil {
		l.faults.add("%s: %q is not an address: want host:port", where, text)
		return ""
	}
	if _, err := strconv.ParseUint(p, 10, 16); err != nil {
		l.faults.add("%s: %q: the port must be a number from 0 to 65535", where, text)
		return ""
	}
	if h == "" {
		h = "0.0.0.0"
	}
	return net.JoinHostPort(h, p)
}

// api reads how the API uses TLS. It rejects an API that other machines reach
// without a token or without TLS.
func (l *loader) api(out *Settings) {
	var keyFrom, certFrom string
	out.APICert, certFrom = l.setting("api-tls-cert")
	out.APIKey, keyFrom = l.setting("api-tls-key")
	switch {
	case out.APICert != "" && out.APIKey == "":
		l.faults.add("%s: missing: set the private key of the certificate in %s", keyFrom, certFrom)
	case out.APICert == "" && out.APIKey != "":
		l.faults.add("%s: missing: set the certificate of the private key in %s", certFrom, keyFrom)
	case out.APIKey != "":
		if _, err := credentials.LoadAPICertificate(out.APICert, out.APIKey, time.Now(), hclog.NewNullLogger()); err != nil {
			l.faults.add("%s, %s: %v", certFrom, keyFrom, err)
		}
	}

	public := out.APIAddr != "" && !isLoopback(out.APIAddr)
	text, tlsFrom := l.setting("api-tls")
	out.APITLS = l.boolean("api-tls", out.APITLS || public || out.APICert != "")
	if text != "" && !out.APITLS {
		if public {
			l.faults.add("%s: other machines reach %s, and would send their tokens unencrypted: "+
				"turn TLS on, or listen on 127.0.0.1", tlsFrom, out.APIAddr)
		}
		if out.APICert != "" {
			l.faults.add("%s: TLS is off, but %s sets a certificate: unset one", tlsFrom, certFrom)
		}
	}

	_, addrFrom := l.setting("api-addr")
	required, requiredFrom := l.setting("api-require-token")
	off := required != "" && !out.Node.Credentials.API.Required
	set := l.secretIsSet("api-token") || l.secretIsSet("api-read-token")
	switch {
	case public && !set && !out.Node.Credentials.API.Required:
		l.faults.add("%s: other machines reach %s, and need no token: set %s (`aiondb-ha token -o FILE` makes one), "+
			"or set %s=true to accept the tokens derived from the cluster secret (`aiondb-ha token --api`), "+
			"or listen on 127.0.0.1",
			addrFrom, out.APIAddr, Option{Name: "api-token-file"}.Env(), Option{Name: "api-require-token"}.Env())
	case public && off:
		l.faults.add("%s: other machines reach %s, so tokens are always required: unset it, or listen on 127.0.0.1",
			requiredFrom, out.APIAddr)
	case off && set:
		l.faults.add("%s: tokens are not required, but one is set: unset one", requiredFrom)
	}
}

// secretIsSet reports whether a secret is set, as text or as a file.
func (l *loader) secretIsSet(name string) bool {
	_, text := l.get(name)
	_, file := l.get(name + "-file")
	return text || file
}

func isLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(host)
	return strings.EqualFold(host, "localhost") || err == nil && ip.Unmap().IsLoopback()
}
