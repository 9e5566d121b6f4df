package settings

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/textinput"
	"github.com/aiondb/aiondb-ha/protocol"
)

var secretNames = []string{"auth-token", "auth-token-next", "auth-token-previous"}

// credentials reads the secrets and the node's certificate. It
// reads the secret in use before the others. Operators replace them in the other
// order, so whatever is read in between accepts what other nodes send.
func (l *loader) credentials() (c ha.Credentials) {
	var all []protocol.Secret
	for _, name := range secretNames {
		field := "Secret"
		if len(all) > 0 {
			field = fmt.Sprintf("OtherSecrets[%d]", len(all)-1)
		}
		for _, s := range l.secret(field, name) {
			if !slices.ContainsFunc(all, s.Equal) {
				all = append(all, s)
			}
		}
		if len(all) == 0 {
			all = append(all, protocol.Secret{}) // the one in use is missing
		}
	}
	c.Secret, c.OtherSecrets = all[0], append(c.OtherSecrets, all[1:]...)
	c.CA = l.pem("CA", "tls-ca", credentials.ReadPEM)
	c.Certificate = l.pem("Certificate", "tls-cert", credentials.ReadPEM)
	c.Key = protocol.NewSecret(l.pem("Key", "tls-key", credentials.ReadPrivatePEM))
	return c
}

func (l *loader) apiTokens() ha.APITokens {
	t := ha.APITokens{
		Admin:    l.tokens("API.Admin", "api-token"),
		Read:     l.tokens("API.Read", "api-read-token"),
		Required: l.boolean("api-require-token", false),
	}
	// Commenting out the last token must not open the API to everybody.
	if len(t.Admin)+len(t.Read) == 0 && (l.secretIsSet("api-token") || l.secretIsSet("api-read-token")) {
		t.Required = true
	}
	return t
}

// pem reads the file that a setting names; nil if it is not set.
func (l *loader) pem(field, name string, read func(string) ([]byte, error)) []byte {
	path := l.text(field, name)
	if path == "" {
		return nil
	}
	raw, err := read(path)
	if err == nil && len(strings.TrimSpace(string(raw))) == 0 {
		err = errors.New(path + " is empty")
	}
	if err != nil {
		l.explain(field, err)
		l.origins[field] = alreadyReported
	}
	return raw
}

// tokens reads API tokens. A file of comments revokes all, but an empty one may be half written.
func (l *loader) tokens(field, name string) []protocol.Secret {
	raw, file, ok := l.secretText(field, name)
	list, err := credentials.ParseTokens(raw)
	switch {
	case err != nil:
		l.reject(field, file, err)
	case ok && len(textinput.Lines(raw)) == 0:
		l.explain(field, errors.New("there is no token in it: make one with `aiondb-ha token -o FILE`"))
	case ok && len(list) == 0:
		l.warn("%s: it has only comments, so it gives nobody access", l.origins[field])
	case slices.ContainsFunc(list, func(s protocol.Secret) bool { return placeholder.Match(s.Bytes()) }):
		l.warn("%s: %v: put a token from `aiondb-ha token` there", l.origins[field], errPlaceholder)
	}
	return list
}

// optionalSuffix is what the default file of an optional secret adds to the path
// of the cluster secret. That file may be missing or empty, so rotating a secret
// changes no settings.
var optionalSuffix = map[string]string{"auth-token-next": ".next", "auth-token-previous": ".previous"}

// secretText reads a secret from the setting with its text or the one with its
// file, whichever has precedence. It returns false if neither is set or the file
// is unusable.
func (l *loader) secretText(field, name string) (raw []byte, path string, ok bool) {
	text, haveText := l.get(name)
	file, haveFile := l.get(name + "-file")
	suffix, optional := optionalSuffix[name]
	if used, ok := l.get("auth-token-file"); ok && optional && !haveText && !haveFile {
		path := used.text + suffix
		file, haveFile = value{text: path, from: path, layer: used.layer}, true
	}
	switch {
	case !haveText && !haveFile:
		l.origins[field] = Option{Name: name + "-file"}.Env()
		return nil, "", false
	case haveText && haveFile && text.layer == file.layer:
		l.faults.add("%s and %s are both set: unset one", text.from, file.from)
		l.origins[field] = alreadyReported
		return nil, "", false
	case !haveFile || haveText && text.layer < file.layer:
		l.origins[field] = text.from
		return []byte(text.text), "", true
	}
	l.origins[field] = file.from
	raw, err := credentials.ReadPrivateFile(file.text)
	content := strings.TrimSpace(string(raw))
	switch {
	case optional && (errors.Is(err, fs.ErrNotExist) || err == nil && content == ""):
		return nil, "", false
	case err != nil:
		if name == "auth-token" && errors.Is(err, fs.ErrNotExist) {
			err = fmt.Errorf("%w, or create it on one node (aiondb-ha token -o FILE) and copy it to the others", err)
		}
		l.explain(field, err)
		l.origins[field] = alreadyReported
		return nil, "", false
	}
	return raw, file.text, true
}

// ClusterSecrets returns the cluster secrets of the environment that this user may
// read, the one in use first. Clients derive API tokens and the API's CA from them.
func ClusterSecrets(environ []string) (list []protocol.Secret) {
	l := newLoader(&Flags{}, environ)
	for _, name := range secretNames {
		for _, s := range l.secret("", name) {
			if s.Len() >= protocol.MinSecretLen && !slices.ContainsFunc(list, s.Equal) {
				list = append(list, s)
			}
		}
	}
	return list
}

// Peers returns the list of nodes in the environment, and the credentials to connect to them. Both may be missing.
func Peers(environ []string) (nodes []string, c ha.Credentials, err error) {
	l := newLoader(&Flags{}, environ)
	if c = l.credentials(); c.Secret.Len() > 0 {
		credentials.Set(c).Check(l.explain)
	}
	return textinput.List(l.text("Nodes", "cluster-nodes")), c, errors.Join(l.faults.list...)
}

// ClientToken returns the API token that the environment sets for clients and
// where it came from; an empty one if there is none.
func ClientToken(environ []string) (token protocol.Secret, from string, err error) {
	l := newLoader(&Flags{}, environ)
	for _, name := range []string{"api-token", "api-read-token"} {
		before := len(l.faults.list)
		tokens := l.tokens(name, name)
		if len(tokens) == 0 && len(l.faults.list) > before { // only the first one is sent
			return token, "", errors.Join(l.faults.list[before:]...)
		}
		if len(tokens) > 0 {
			return tokens[0], l.origins[name], nil
		}
	}
	return token, "", nil
}
