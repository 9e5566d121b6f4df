package aiondb

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/textinput"
)

// clientTLS returns how the gate at addr encrypts. It reads the server's variables, and makes the demands that the
// server would make at that address. issued may be nil.
func (e environment) clientTLS(addr string, issued func() *tls.Certificate) (c *certificates, required bool, _ error) {
	mode := strings.ToLower(cmp.Or(e[tlsPrefix+"MODE"], "prefer"))
	cert, key, ca := e[tlsPrefix+"CERT_PATH"], e[tlsPrefix+"KEY_PATH"], e[tlsPrefix+"CLIENT_CA_PATH"]
	required = mode == "require"
	switch {
	case !required && mode != "prefer" && mode != "disable":
		return nil, false, fmt.Errorf("%sMODE: %q is none of disable, prefer and require", tlsPrefix, mode)
	case (cert == "") != (key == "") || required && cert == "" && issued == nil:
		return nil, false, fmt.Errorf("TLS for SQL clients needs both %[1]sCERT_PATH and %[1]sKEY_PATH", tlsPrefix)
	}
	if err := e.checkExposure(addr, required); err != nil || cert == "" && !required || mode == "disable" {
		return nil, false, err
	}
	c = &certificates{cert: cert, key: key, clientCA: ca, issued: issued}
	if err := c.reload(); err != nil {
		return nil, false, err
	}
	return c, required, nil
}

// certificates is the files with which the gate encrypts. nil means no encryption.
type certificates struct {
	cert, key, clientCA string
	issued              func() *tls.Certificate // in place of cert and key, if those are ""

	last atomic.Pointer[tls.Config] // from the last files that were usable

	unusable, expired note // the warnings
}

func (c *certificates) reload() error {
	conf, err := c.load()
	if err != nil {
		c.unusable.Store(fmt.Sprintf("SQL clients get the earlier certificate, and the node could not start again: %v", err))
		return err
	}
	c.last.Store(conf)
	c.unusable.Store("")
	var expired string
	if leaf := conf.Certificates[0].Leaf; c.cert != "" && leaf != nil && time.Now().After(leaf.NotAfter) {
		expired = "the certificate for SQL clients has expired: renew " + c.cert
	}
	c.expired.Store(expired)
	return nil
}

// config reads the files for each client, so a renewed certificate needs no restart.
func (c *certificates) config() *tls.Config {
	if c == nil {
		return nil
	}
	return &tls.Config{MinVersion: tls.VersionTLS12, GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		_ = c.reload() // a failed renewal keeps no client out
		return c.last.Load(), nil
	}}
}

// checkExposure refuses plain text and logins without a password at an address that other machines can reach.
func (e environment) checkExposure(addr string, encrypted bool) error {
	host, _, err := net.SplitHostPort(addr)
	if err != nil || strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback() {
		return err
	}
	if !encrypted && !e.on("AIONDB_ALLOW_PLAINTEXT_PUBLIC") {
		return fmt.Errorf("the SQL address %s is not loopback, so AionDB demands TLS: set %sMODE=require, "+
			"or AIONDB_ALLOW_PLAINTEXT_PUBLIC=true", addr, tlsPrefix)
	}
	for _, name := range []string{"AIONDB_SECURITY_ALLOW_ANONYMOUS_LOCAL", "AIONDB_SECURITY_ALLOW_EPHEMERAL_USERS"} {
		if !slices.Contains([]string{"", "false", "0", "no", "off"}, strings.ToLower(e[name])) {
			return fmt.Errorf("%s: unset it, because the SQL address %s is not loopback", name, addr)
		}
	}
	return nil
}

// pair returns the certificate and its key.
func (c *certificates) pair() (tls.Certificate, error) {
	if c.cert == "" {
		return *c.issued(), nil
	}
	certText, certErr := os.ReadFile(c.cert)
	keyText, keyErr := os.ReadFile(c.key)
	pair, err := tls.X509KeyPair(textinput.Unindent(certText), textinput.Unindent(keyText))
	return pair, cmp.Or(certErr, keyErr, err)
}

func (c *certificates) load() (*tls.Config, error) {
	pair, err := c.pair()
	if err != nil {
		return nil, fmt.Errorf("load %[1]sCERT_PATH and %[1]sKEY_PATH: %w", tlsPrefix, err)
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair}}
	if c.clientCA == "" {
		return conf, nil
	}
	conf.ClientAuth, conf.ClientCAs = tls.RequireAndVerifyClientCert, x509.NewCertPool()
	if text, err := os.ReadFile(c.clientCA); !conf.ClientCAs.AppendCertsFromPEM(textinput.Unindent(text)) {
		return nil, fmt.Errorf("load %sCLIENT_CA_PATH: %w", tlsPrefix, cmp.Or(err, errors.New("it has no PEM certificate")))
	}
	return conf, nil
}
