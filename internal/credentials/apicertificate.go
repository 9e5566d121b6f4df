package credentials

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
)

// APICertificate is the TLS certificate of the HTTP API. It comes from two files
// that are read again when they change, or the node issues it and renews it in
// time. TLS and Status may be called from any goroutine; Refresh and
// SetAuthority must not run at the same time.
type APICertificate struct {
	log               hclog.Logger
	certFile, keyFile string   // "": the node issues it
	subject           string   // of an issued one
	hosts             []string // of an issued one

	authority *Authority // signs an issued one
	read      [sha256.Size]byte
	current   atomic.Pointer[apiCertificate]
}

// apiCertificate is the certificate in use, and the reason why a newer one was rejected.
type apiCertificate struct {
	cert  *tls.Certificate
	fault string
}

// LoadAPICertificate returns the certificate in two PEM files, certFile with the chain to
// its root and keyFile with the private key. When the files change, Refresh loads the new
// content; if that is unusable, the old certificate stays in use.
func LoadAPICertificate(certFile, keyFile string, now time.Time, log hclog.Logger) (*APICertificate, error) {
	c := &APICertificate{log: log, certFile: certFile, keyFile: keyFile}
	cert, read, err := readPair(certFile, keyFile, now)
	if err != nil {
		return nil, err
	}
	c.read = read
	c.current.Store(&apiCertificate{cert: cert})
	return c, nil
}

// IssueAPICertificate issues a certificate for hosts, signed by authority.
func IssueAPICertificate(authority *Authority, hosts []string, now time.Time,
	log hclog.Logger) (*APICertificate, error) {
	c := &APICertificate{log: log, subject: apiSubject, hosts: hosts}
	return c, c.SetAuthority(authority, now)
}

// SetAuthority issues a new certificate if authority is not the one that signed
// the current certificate. It does nothing for a certificate from files.
func (c *APICertificate) SetAuthority(authority *Authority, now time.Time) error {
	if c.certFile != "" || c.authority != nil && c.authority.cert.Equal(authority.cert) {
		return nil
	}
	if err := c.issue(authority, now); err != nil {
		return err
	}
	c.log.Info("the API uses a certificate issued by this node: "+
		"`aiondb-ha token --api-ca` writes the authority that clients need to trust",
		"authority_sha256", Fingerprint(authority.Certificate()))
	return nil
}

func (c *APICertificate) issue(authority *Authority, now time.Time) error {
	cert, err := authority.issue(c.subject, c.hosts, now)
	if err != nil {
		return fmt.Errorf("issue the certificate of the %s: %w", c.subject, err)
	}
	c.authority = authority
	c.current.Store(&apiCertificate{cert: cert})
	return nil
}

// dueForRenewal reports whether an issued certificate has less than a third of its lifetime left, or was issued while
// the clock was ahead: clients would reject it until the time has caught up.
func dueForRenewal(cert *x509.Certificate, now time.Time) bool {
	return cert.NotAfter.Sub(now) < issuedLifetime/3 || now.Sub(cert.NotBefore) < clockSlack/2
}

// Refresh reads changed files, or renews an issued certificate when that is due.
func (c *APICertificate) Refresh(now time.Time) {
	old := c.current.Load()
	var err error
	if c.certFile != "" {
		err = c.reload(now)
	} else if dueForRenewal(old.cert.Leaf, now) {
		err = c.issue(c.authority, now)
	}
	fault := ""
	if err != nil {
		fault = err.Error()
	}
	if current := c.current.Load(); fault != current.fault {
		c.current.Store(&apiCertificate{cert: current.cert, fault: fault})
		if fault != "" {
			c.log.Error("the API keeps its old certificate", "expires", current.cert.Leaf.NotAfter, "error", err)
		}
	}
}

func (c *APICertificate) reload(now time.Time) error {
	cert, read, err := readPair(c.certFile, c.keyFile, now)
	if read == c.read {
		return nil // even if it has expired since; Status reports that
	}
	if err != nil {
		return err
	}
	c.read = read
	c.current.Store(&apiCertificate{cert: cert})
	c.log.Info("the API uses a new certificate", "file", c.certFile, "expires", cert.Leaf.NotAfter)
	return nil
}

// readPair reads a certificate and its key, and returns the digest of what it read.
func readPair(certFile, keyFile string, now time.Time) (_ *tls.Certificate, read [sha256.Size]byte, err error) {
	certPEM, err := ReadPEM(certFile)
	if err != nil {
		return nil, read, fmt.Errorf("read the API's certificate: %w", err)
	}
	keyPEM, err := ReadPrivatePEM(keyFile)
	if err != nil {
		return nil, read, fmt.Errorf("read the API's private key: %w", err)
	}
	certSum, keySum := sha256.Sum256(certPEM), sha256.Sum256(keyPEM)
	read = sha256.Sum256(append(certSum[:], keySum[:]...))
	cert, err := tls.X509KeyPair(certPEM, keyPEM)
	if err != nil {
		return nil, read, fmt.Errorf("the API's certificate %s and private key %s are unusable: %w", certFile, keyFile, err)
	}
	if !now.Before(cert.Leaf.NotAfter) {
		return nil, read, fmt.Errorf("the API's certificate %s expired on %s: replace it",
			certFile, cert.Leaf.NotAfter.Format(time.RFC3339))
	}
	return &cert, read, nil
}

// TLS returns the configuration of the API's listener.
func (c *APICertificate) TLS() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13,
		NextProtos: []string{"http/1.1"},
		GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) {
			return c.current.Load().cert, nil
		},
	}
}

// Hosts returns the names and addresses by which clients reach a listener on
// this machine, for a certificate: the loopback, the machine's name, the
// listener's address or, if that is unspecified, those of all interfaces, and the
// hosts of the addresses in known, which have the form host:port.
func Hosts(listener net.Addr, known ...string) []string {
	hosts := []string{"localhost", "127.0.0.1", "::1"}
	add := func(host string) {
		if ip := net.ParseIP(host); host != "" && (ip == nil || !ip.IsUnspecified()) && !slices.Contains(hosts, host) {
			hosts = append(hosts, host)
		}
	}
	for _, addr := range append([]string{listener.String()}, known...) {
		if host, _, err := net.SplitHostPort(addr); err == nil {
			add(host)
		}
	}
	if name, err := os.Hostname(); err == nil {
		add(name)
	}
	if tcp, ok := listener.(*net.TCPAddr); ok && tcp.IP.IsUnspecified() {
		addrs, _ := net.InterfaceAddrs() // without these addresses, clients use one of the names above
		for _, a := range addrs {
			if ip, ok := a.(*net.IPNet); ok {
				add(ip.IP.String())
			}
		}
	}
	return hosts
}
