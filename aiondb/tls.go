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
// server would make at that address.
func (e environment) clientTLS(addr string) (c *certificates, required bool, err error) {
	mode := strings.ToLower(cmp.Or(e[tlsPrefix+"MODE"], "prefer"))
	cert, key, ca := e[tlsPrefix+"CERT_PATH"], e[tlsPrefix+"KEY_PATH"], e[tlsPrefix+"CLIENT_CA_PATH"]
	required = mode == "require"
	switch {
	case !required && mode != "prefer" && mode != "disable":
		return nil, false, fmt.Errorf("%sMODE: %q is none of disable, prefer and require", tlsPrefix, mode)
	case (cert == "") != (key == "") || required && cert == "":
		return nil, false, fmt.Errorf("TLS for SQL clients needs both %[1]sCERT_PATH and %[1]sKEY_PATH", tlsPrefix)
	}
	if err := e.checkExposure(addr, required); err != nil || cert == "" || mode == "disable" {
		return nil, false, err
	}
	c = &certificates{cert: cert, key: key, clientCA: ca}
	if err := c.reload(); err != nil {
		return nil, false, err
	}
	return c, required, nil
}

// certificates is the files with which the gate encrypts. nil means no encryption.
type certificates struct {
	cert, key, clientCA string

	last    atomic.Pointer[tls.Config] // from the last files that were usable
	warning note
}

func (c *certificates) reload() error {
	conf, err := loadTLS(c.cert, c.key, c.clientCA)
	if err != nil {
		c.warning.Store(fmt.Sprintf("SQL clients get the earlier certificate, and the node could not start again: %v", err))
		return err
	}
	c.last.Store(conf)
	c.warning.Store("")
	if leaf := conf.Certificates[0].Leaf; leaf != nil && time.Now().After(leaf.NotAfter) {
		c.warning.Store("the certificate for SQL clients has expired: renew " + c.cert)
	}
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
		return fmt.Errorf("the SQL address %s is not loopback, so AionDB demands TLS: set %[2]sMODE=require, "+
			"%[2]sCERT_PATH and %[2]sKEY_PATH, or AIONDB_ALLOW_PLAINTEXT_PUBLIC=true", addr, tlsPrefix)
	}
	for _, name := range []string{"AIONDB_SECURITY_ALLOW_ANONYMOUS_LOCAL", "AIONDB_SECURITY_ALLOW_EPHEMERAL_USERS"} {
		if !slices.Contains([]string{"", "false", "0", "no", "off"}, strings.ToLower(e[name])) {
			return fmt.Errorf("%s: unset it, because the SQL address %s is not loopback", name, addr)
		}
	}
	return nil
}

func loadTLS(cert, key, clientCA string) (*tls.Config, error) {
	certText, certErr := os.ReadFile(cert)
	keyText, keyErr := os.ReadFile(key)
	pair, err := tls.X509KeyPair(textinput.Unindent(certText), textinput.Unindent(keyText))
	if err = cmp.Or(certErr, keyErr, err); err != nil {
		return nil, fmt.Errorf("load %[1]sCERT_PATH and %[1]sKEY_PATH: %w", tlsPrefix, err)
	}
	conf := &tls.Config{MinVersion: tls.VersionTLS12, Certificates: []tls.Certificate{pair}}
	if clientCA == "" {
		return conf, nil
	}
	conf.ClientAuth, conf.ClientCAs = tls.RequireAndVerifyClientCert, x509.NewCertPool()
	if text, err := os.ReadFile(clientCA); !conf.ClientCAs.AppendCertsFromPEM(textinput.Unindent(text)) {
		return nil, fmt.Errorf("load %sCLIENT_CA_PATH: %w", tlsPrefix, cmp.Or(err, errors.New("it has no PEM certificate")))
	}
	return conf, nil
}
