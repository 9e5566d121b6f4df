package main

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net/url"
	"os"
	"slices"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/textinput"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Variables that the client shares with the settings of a node: on a node's
// machine, with its environment, no flags are needed.
const (
	apiTokenEnv   = "AIONDB_HA_API_TOKEN" //nolint:gosec // G101: the name of a variable
	apiRequireEnv = "AIONDB_HA_API_REQUIRE_TOKEN"
	apiTLSEnv     = "AIONDB_HA_API_TLS"
	apiCertEnv    = "AIONDB_HA_API_TLS_CERT"
	apiCAEnv      = "AIONDB_HA_API_CA"
	authTokenEnv  = "AIONDB_HA_AUTH_TOKEN" //nolint:gosec // G101: the name of a variable
	fileSuffix    = "_FILE"
)

// bearer returns the token for the nodes: from the command line, from the
// environment, or derived from the cluster secret. It may be empty.
func (a *app) bearer(in *input, nodes []*url.URL) (protocol.Secret, error) {
	given, from, err := a.givenToken(in)
	if err != nil {
		return protocol.Secret{}, err
	}
	plain := slices.IndexFunc(nodes, func(u *url.URL) bool { return u.Scheme != "https" })
	exposed := slices.IndexFunc(nodes,
		func(u *url.URL) bool { return u.Scheme != "https" && !api.Loopback(u.Hostname()) })
	switch {
	case given.Len() > 0 && exposed >= 0:
		return protocol.Secret{}, fmt.Errorf("%s would be sent unencrypted to %s: use https://", from,
			nodes[exposed])
	case given.Len() > 0:
		return given, nil
	case exposed >= 0 || plain >= 0 && a.getenv(apiRequireEnv) == "":
		// Without TLS, another program could listen in place of the node. It must not
		// receive a token that the user did not request.
		return protocol.Secret{}, nil
	}
	for _, secret := range settings.ClusterSecrets(a.environ) {
		admin, _ := credentials.DeriveTokens(secret.Bytes())
		return admin, nil
	}
	return protocol.Secret{}, nil
}

// givenToken returns the token that the user has set, and where.
func (a *app) givenToken(in *input) (token protocol.Secret, from string, err error) {
	switch {
	case in.node.token != "" && in.node.tokenFile != "":
		return token, "", misused("give either --api-token or --api-token-file")
	case in.node.token != "":
		fmt.Fprintln(a.stderr,
			"aiondb-ha: --api-token: every user of this machine can read command lines: use --api-token-file FILE or",
			apiTokenEnv)
		return protocol.NewSecret(textinput.Unquote(in.node.token)), "--api-token", nil
	case in.node.tokenFile != "":
		token, err = credentials.ReadToken(a.path(in.node.tokenFile))
		if err != nil {
			err = fmt.Errorf("--api-token-file: %w", err)
		}
		return token, "--api-token-file", err
	}
	return settings.ClientToken(a.environ)
}

// trust returns the accepted CAs: those in the file that the user has named, or else
// those of the system and of the cluster secret.
func (a *app) trust(in *input) (*tls.Config, error) {
	conf := &tls.Config{MinVersion: tls.VersionTLS13, VerifyConnection: credentials.RejectDatabase}
	path, from := in.node.ca, "--api-ca"
	if path == "" {
		path, from = a.variable(apiCAEnv), apiCAEnv
	}
	if path != "" {
		raw, err := os.ReadFile(a.path(path))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", from, err)
		}
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM(textinput.Unindent(raw)) {
			return nil, fmt.Errorf("%s: %s contains no certificate", from, path)
		}
		return conf, nil
	}
	secrets := settings.ClusterSecrets(a.environ)
	if len(secrets) == 0 && !a.onlyOwnAuthority {
		return conf, nil // the CAs that the system trusts
	}
	pool, err := x509.SystemCertPool()
	if err != nil || a.onlyOwnAuthority {
		pool = x509.NewCertPool()
	}
	for _, secret := range secrets {
		authority, err := credentials.NewAuthority(secret.Bytes())
		if err != nil {
			return nil, err
		}
		pool.AddCert(authority.Certificate())
	}
	conf.RootCAs = pool
	return conf, nil
}
