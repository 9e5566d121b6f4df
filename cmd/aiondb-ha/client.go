package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/internal/textinput"
)

const (
	apiEnv     = "AIONDB_HA_API_ADDR"
	defaultAPI = "http://127.0.0.1:7700"
)

// nodeFlags define which node to contact, and with which credentials.
type nodeFlags struct {
	api, token, tokenFile, ca, config string
}

// nodeAnnotation marks the flags of nodeFlags for the help.
const nodeAnnotation = "node"

// nodeFlags adds the flags that define which node to contact.
func (in *input) nodeFlags(fs *pflag.FlagSet) {
	fs.StringVar(&in.node.api, "api", "",
		"`URL` of its API, or several with commas (default: $"+apiEnv+", this machine's, or "+defaultAPI+")")
	fs.StringVar(&in.node.config, "config", "",
		"its config `FILE`, for the address and the credentials (default: $"+configEnv+")")
	fs.StringVar(&in.node.tokenFile, "api-token-file", "",
		"`FILE` with the API token (default: $"+apiTokenEnv+fileSuffix+", or the token in $"+apiTokenEnv+")")
	fs.StringVar(&in.node.token, "api-token", "", "API token as `TEXT`; others can see it, so prefer the file")
	fs.StringVar(&in.node.ca, "api-ca", "", "`FILE` with the certificates to trust (default: $"+apiCAEnv+")")
	fs.Var(&in.timeout, "timeout",
		fmt.Sprintf("how long the node may take, such as 2s; at most %.0fs", api.MaxTimeout.Seconds()))
	for _, name := range []string{"api", "config", "api-token-file", "api-token", "api-ca", "timeout"} {
		_ = fs.SetAnnotation(name, nodeAnnotation, []string{"true"}) // the flag exists
	}
}

// timeoutFlag is the value of --timeout; 0: not given.
type timeoutFlag time.Duration

// String, Set and Type implement pflag.Value.
func (f *timeoutFlag) String() string {
	if *f == 0 {
		return ""
	}
	return time.Duration(*f).String()
}

func (f *timeoutFlag) Set(text string) error {
	d, err := textinput.Duration(text, "")
	if err != nil || d <= 0 || d > api.MaxTimeout {
		return fmt.Errorf("want a duration such as 500ms or 2s, at most %.0fs", api.MaxTimeout.Seconds())
	}
	*f = timeoutFlag(d)
	return nil
}

func (f *timeoutFlag) Type() string { return "DURATION" }

// client returns a client for the node that the command line or the environment
// names.
func (a *app) client(in *input) (*api.Client, error) {
	return a.clientWith(in, cmp.Or(time.Duration(in.timeout), api.DefaultTimeout))
}

// request makes a call to the node. It prints the answer with --json, and otherwise passes it to show.
func request[T any](a *app, in *input, call func(*api.Client) (T, error), show func(T) error) error {
	c, err := a.client(in)
	if err != nil {
		return err
	}
	answer, err := call(c)
	if err != nil {
		return err
	}
	if in.json {
		return a.object(answer)
	}
	return show(answer)
}

// requestLine is like request, for an answer that takes one line of text.
func requestLine[T any](a *app, in *input, call func(*api.Client) (T, error), line func(T) string) error {
	return request(a, in, call, func(answer T) error { return a.result(in, answer, "%s", line(answer)) })
}

// clientWith is like client, with a different timeout.
func (a *app) clientWith(in *input, timeout time.Duration) (*api.Client, error) {
	cfg, err := a.clientConfig(in, timeout)
	if err != nil {
		return nil, err
	}
	cfg.DryRun = a.dryRun()
	c, err := api.NewClient(cfg)
	if err != nil {
		return nil, err
	}
	in.asked = c
	return c, c.Reach(a.ctx)
}

// clientConfig returns the addresses and credentials that the command line or the environment names.
func (a *app) clientConfig(in *input, timeout time.Duration) (api.Config, error) {
	a, err := a.withConfig(in.node.config)
	if err != nil {
		return api.Config{}, err
	}
	a = a.withMachineNode(in.node)
	text, from := in.node.api, "--api"
	if text == "" {
		text, from = a.variable(apiEnv), apiEnv
	}
	if text == "" {
		text = defaultAPI
	}
	var nodes []*url.URL
	var addresses []string
	for address := range strings.SplitSeq(strings.TrimSuffix(text, ","), ",") {
		address = textinput.Unquote(address)
		u, err := api.ParseAddress(a.withScheme(address))
		if err != nil {
			return api.Config{}, misused("%s: %v", from, err)
		}
		nodes, addresses = append(nodes, u), append(addresses, u.String())
	}
	a = a.withMachineCredentials(in.node, nodes)
	token, err := a.bearer(in, nodes)
	if err != nil {
		return api.Config{}, err
	}
	trust, err := a.trust(in)
	return api.Config{Addresses: addresses, Token: token, TLS: trust, Timeout: timeout}, err
}

// withQuorum returns a client with a long timeout, after a read with the usual one. So a missing quorum is
// reported within seconds. The read returns the shard assignments.
func (a *app) withQuorum(in *input, timeout time.Duration) (*api.Client, []api.Shard, error) {
	c, err := a.client(in)
	if err != nil {
		return nil, nil, err
	}
	list, err := c.Shards(a.ctx)
	if err != nil {
		return nil, nil, err
	}
	c, err = a.clientWith(in, timeout)
	return c, list.Shards, err
}

// withScheme adds a scheme to an address if it follows from the node's settings in the
// environment.
func (a *app) withScheme(address string) string {
	if strings.Contains(address, "://") {
		return address
	}
	if on, set := textinput.Bool(a.getenv(apiTLSEnv)); on {
		return "https://" + address
	} else if set {
		return "http://" + address
	}
	if a.getenv(apiCertEnv) != "" {
		return "https://" + address
	}
	return address
}

// explain adds the next step to an error of the API client.
func explain(err error) error {
	var answer *api.Error
	var silence *api.NoAnswerError
	switch {
	case errors.Is(err, api.ErrNoDryRun):
		return fmt.Errorf("%w: name an upgraded node with --api URL", api.ErrNoDryRun)
	case errors.As(err, &answer) && answer.Code == api.CodeUnauthorized:
		reason, _, _ := strings.Cut(answer.Message, ":") // the rest is for programs
		return fmt.Errorf("%s: give --api-token-file FILE, or set %s", term.Safe(reason), apiTokenEnv+fileSuffix)
	case errors.As(err, &answer) && answer.Code == api.CodeTimeout &&
		strings.Contains(answer.Message, "`aiondb-ha status`"):
		return errors.New(term.Safe(answer.Message)) // the limit was the node's, which has named the next step
	case errors.As(err, &answer):
		return errors.New(term.Safe(answer.Message) + nextStep(answer.Code))
	case errors.As(err, &silence):
		return explainSilence(err, silence)
	}
	return err
}

// nextStep returns advice for an error with this code.
func nextStep(code api.Code) string {
	switch code {
	case api.CodeNoQuorum:
		return ": start the nodes that are down (aiondb-ha nodes); `aiondb-ha kv get --stale` still reads"
	case api.CodeUnknownOutcome:
		return ": read the state before you try again"
	case api.CodeNotLeader:
		return ": there may be an election, try again"
	case api.CodeTimeout:
		return ": try a longer --timeout"
	case api.CodeRevision:
		return "; read the key again before you decide"
	}
	return ""
}

// explainSilence explains why there is no answer. all may contain the errors of several
// nodes, and one is the first of them.
func explainSilence(all error, one *api.NoAnswerError) error {
	var unverified *tls.CertificateVerificationError
	var several interface{ Unwrap() []error }
	switch {
	case errors.Is(all, api.ErrOutcomeUnknown):
		return fmt.Errorf("%w%s", all, nextStep(api.CodeUnknownOutcome))
	case errors.Is(all, context.Canceled):
		return errors.New("interrupted")
	case errors.As(all, &unverified) && len(unverified.UnverifiedCertificates) > 0:
		return untrusted(one.URL, unverified)
	case errors.Is(all, syscall.ECONNREFUSED) && !errors.As(all, &several):
		return fmt.Errorf("nothing listens at %s: start a node with aiondb-ha serve, or name another with --api URL%s",
			one.URL, loopbackHint(one.URL))
	case errors.Is(all, api.ErrNotANode), errors.Is(all, api.ErrNeedsTLS), errors.Is(all, api.ErrNoTLS):
		return fmt.Errorf("%w (see --api)", all)
	}
	return fmt.Errorf("%w: try another node with --api URL", all)
}

// loopbackHint explains why nothing may listen at the address of another machine.
func loopbackHint(address string) string {
	u, err := url.Parse(address)
	if err != nil || u.Hostname() == "localhost" {
		return ""
	}
	if ip, err := netip.ParseAddr(u.Hostname()); err == nil && ip.IsLoopback() {
		return ""
	}
	return ". If a node runs there, its API may listen only on loopback: run the command on that machine, or set " +
		"api_addr in the node's settings"
}

// untrusted explains why the certificate of a node was rejected.
func untrusted(url string, err *tls.CertificateVerificationError) error {
	chain := err.UnverifiedCertificates
	var name x509.HostnameError
	var unknown x509.UnknownAuthorityError
	switch {
	case errors.As(err, &name):
		return fmt.Errorf("the certificate of %s is not valid for %s but for %s: use one of these names",
			url, term.Safe(name.Host), term.Safe(strings.Join(namesOf(chain[0]), ", ")))
	case errors.As(err, &unknown):
		return fmt.Errorf("the certificate of %s has an unknown issuer (SHA-256 %s): give --api-ca FILE"+
			" (create the file on a node: aiondb-ha token --api-ca -o %s)", url,
			credentials.Fingerprint(chain[len(chain)-1]), credentials.AuthorityFile)
	}
	return fmt.Errorf("the certificate of %s is not valid: %w", url, err.Err)
}

func namesOf(cert *x509.Certificate) []string {
	names := append([]string{}, cert.DNSNames...)
	for _, ip := range cert.IPAddresses {
		names = append(names, ip.String())
	}
	return names
}
