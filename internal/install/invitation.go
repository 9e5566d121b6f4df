package install

import (
	"bytes"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/aiondb/aiondb-ha/internal/backrest"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/internal/textinput"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Kind says who an invitation is for.
type Kind string

// The kinds.
const (
	ForNode  Kind = "node"
	ForProxy Kind = "proxy"
)

// File returns the name under which an invitation is written.
func (k Kind) File() string { return string(k) + ".invitation" }

// Invitation is what a machine needs to know about a cluster. Its text is a block like PEM, with JSON and a checksum.
type Invitation struct {
	Kind   Kind            `json:"kind"`
	Engine settings.Engine `json:"engine"`
	APIs   []string        `json:"apis"` // HOST:PORT, with TLS

	// For a node:
	Secret   []byte            `json:"secret,omitempty"`
	Founders []string          `json:"founders,omitempty"` // cluster_nodes; none if the inviting node has joined later
	Shared   map[string]string `json:"shared,omitempty"`   // see SharedOptions
	DataPort int               `json:"data_port,omitempty"`
	Major    int               `json:"postgres_major,omitempty"` // 0: unknown
	AionDB   map[string]string `json:"aiondb,omitempty"`         // see aiondbVariables
	Backup   backrest.Options  `json:"backup,omitempty"`

	// For a proxy:
	ReadToken string `json:"read_token,omitempty"`
	Authority string `json:"authority,omitempty"` // PEM; several while the secret is replaced
}

const (
	blockName   = "AIONDB-HA INVITATION"
	checksumLen = 8  // bytes
	lineLen     = 64 // of base64
)

var (
	// Word processors change dashes, and mail puts marks before lines. So only letters and digits count.
	blockBegin = regexp.MustCompile(`(?i)BEGIN\W+AIONDB\W+HA\W+INVITATION`)
	blockEnd   = regexp.MustCompile(`(?i)[^A-Za-z0-9+/]END\W+AIONDB\W+HA\W+INVITATION`)
	notBase64  = regexp.MustCompile(`[^A-Za-z0-9+/]`)
)

// Text returns the content of the invitation's file.
func (inv Invitation) Text() []byte {
	rights := "It has the cluster secret, so it gives all rights over the cluster and its data. Delete it after use."
	command := "join"
	if inv.Kind == ForProxy {
		rights, command = "It can read the cluster's status, keys and settings, and can change nothing.", "proxy"
	}
	text := fmt.Appendf(nil, "# For `aiondb-ha setup %s`, from the cluster at %s.\n# %s\n-----BEGIN %s-----\n",
		command, inv.APIs[0], rights, blockName)
	body, _ := json.Marshal(inv) //nolint:gosec // G117: it carries the secret; and no field can fail
	sum := sha256.Sum256(body)
	for line := range slices.Chunk(base64.RawStdEncoding.AppendEncode(nil, append(body, sum[:checksumLen]...)), lineLen) {
		text = append(append(text, line...), '\n')
	}
	return fmt.Appendf(text, "-----END %s-----\n", blockName)
}

// Parse reads an invitation, however it was saved or pasted. No error contains a secret.
func Parse(raw []byte) (inv Invitation, err error) {
	blocks := blockBegin.Split(string(textinput.Unindent(raw)), -1)
	switch {
	case len(blocks) > 2:
		return inv, errors.New("it has several invitations: keep one in each file")
	case len(blocks) < 2 && blockEnd.MatchString("\n"+blocks[0]):
		return inv, errors.New("the beginning of the invitation is cut off: copy the whole file again")
	case len(blocks) < 2:
		return inv, errors.New("it is no invitation, or it is cut off before its line BEGIN: copy the whole file that " +
			"`aiondb-ha setup init` or `aiondb-ha setup invite` has written")
	}
	end := blockEnd.FindStringIndex(blocks[1])
	if end == nil {
		return inv, errors.New("the invitation is cut off before its line END: copy the whole file again")
	}
	data, err := base64.RawStdEncoding.DecodeString(notBase64.ReplaceAllString(blocks[1][:end[0]], ""))
	body := data[:max(len(data)-checksumLen, 0)]
	if sum := sha256.Sum256(body); err != nil || !bytes.Equal(sum[:checksumLen], data[len(body):]) {
		return inv, errors.New("the invitation is damaged, because characters are missing or changed: copy the file again")
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields() // a node must not start without something that the others have
	if decoder.Decode(&inv) != nil {
		return Invitation{}, errors.New("a later release has written the invitation: install that release here too")
	}
	if err := inv.validate(); err != nil {
		return Invitation{}, fmt.Errorf("the invitation is not valid: %w", err)
	}
	return inv, nil
}

// validate rejects what must not get into a file of settings or variables.
func (inv Invitation) validate() error {
	if _, err := engines.Named(inv.Engine); err != nil {
		return err
	}
	for _, address := range slices.Concat(inv.APIs, inv.Founders) {
		if clean, err := withPort(address); err != nil || clean != address {
			return fmt.Errorf("%q is not HOST:PORT", address)
		}
	}
	for name := range inv.Shared {
		if !slices.Contains(SharedOptions, name) {
			return fmt.Errorf("it has the setting %q, which this release does not share", name)
		}
	}
	for name, value := range inv.AionDB {
		if !slices.Contains(aiondbVariables, name) || strings.ContainsFunc(value, unicode.IsControl) ||
			strings.Contains(value, "'") {
			return fmt.Errorf("the variable %q is unknown, or has a control character or an apostrophe", name)
		}
	}
	token := credentials.Tokens{Read: []protocol.Secret{protocol.NewSecret(inv.ReadToken)}}
	switch {
	case inv.Kind != ForNode && inv.Kind != ForProxy || len(inv.APIs) == 0 || inv.DataPort < 0 || inv.DataPort > maxPort:
		return errors.New("it has no known kind, no address, or a wrong port")
	case inv.Kind == ForNode && len(inv.Secret) < protocol.MinSecretLen:
		return errors.New("it has no cluster secret")
	case inv.Kind == ForProxy && (token.Validate() != nil || len(inv.authorities()) == 0):
		return errors.New("it has no token or no authority")
	}
	return inv.Backup.Validate()
}

// forProxy returns the part of a node's invitation that can only read. It trusts the authorities of more secrets too.
func (inv Invitation) forProxy(more ...protocol.Secret) (Invitation, error) {
	_, token := credentials.DeriveTokens(inv.Secret)
	proxy := Invitation{Kind: ForProxy, Engine: inv.Engine, APIs: inv.APIs, ReadToken: string(token.Bytes())}
	for _, secret := range append([]protocol.Secret{protocol.NewSecret(inv.Secret)}, more...) {
		authority, err := credentials.NewAuthority(secret.Bytes())
		if err != nil {
			return Invitation{}, err
		}
		proxy.Authority += string(authority.PEM())
	}
	return proxy, nil
}

// authorities returns the certificates that identify the cluster.
func (inv Invitation) authorities() []*x509.Certificate {
	if authority, err := credentials.NewAuthority(inv.Secret); err == nil {
		return []*x509.Certificate{authority.Certificate()}
	}
	return certificatesIn([]byte(inv.Authority))
}

// sharesAuthority reports whether one of the certificates is an authority of the invitation's cluster.
func (inv Invitation) sharesAuthority(certificates []*x509.Certificate) bool {
	return slices.ContainsFunc(inv.authorities(), func(own *x509.Certificate) bool {
		return slices.ContainsFunc(certificates, own.Equal)
	})
}

func certificatesIn(text []byte) (all []*x509.Certificate) {
	for block, rest := pem.Decode(textinput.Unindent(text)); block != nil; block, rest = pem.Decode(rest) {
		if certificate, err := x509.ParseCertificate(block.Bytes); err == nil {
			all = append(all, certificate)
		}
	}
	return all
}
