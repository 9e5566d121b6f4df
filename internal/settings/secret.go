package settings

import (
	"bytes"
	"errors"
	"fmt"
	"regexp"
	"strings"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/statedir"
	"github.com/aiondb/aiondb-ha/internal/textinput"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// placeholder matches what a shell or a template should have replaced by a secret.
var placeholder = regexp.MustCompile(`^(\$[{(][ -~]+[})]|\$[A-Z]+_[A-Z_0-9]+|\{\{[ -~]+\}\}|<[\w -]+>)$`)

var errPlaceholder = errors.New("it is a placeholder that nothing has replaced, so others can guess it")

// secret returns the readings of a cluster secret, the one to send first; none if it is not set.
//
// Earlier versions took a secret verbatim, with byte order mark, quotes and comments. A node
// that has run like that goes on sending the verbatim secret, because its peers may know no
// other. Every node accepts both readings, so old and new directories form one cluster.
func (l *loader) secret(field, name string) []protocol.Secret {
	raw, file, ok := l.secretText(field, name)
	if !ok {
		return nil
	}
	verbatim := protocol.NewSecret(bytes.TrimSpace(raw))
	meant, err := credentials.ParseSecret(raw)
	if file == "" && raw[0] == '#' && !bytes.ContainsFunc(raw, textinput.IsBlank) {
		meant = verbatim // a generated password, not a comment
	}
	_, optional := optionalSuffix[name]
	if placeholder.Match(meant.Bytes()) {
		// A cluster that runs on it must stay usable, also for commands, until it has rotated.
		if dir, _ := l.setting("data-dir"); dir != "" && !optional && !l.hasRunWith(verbatim) && !l.hasRunWith(meant) {
			l.reject(field, file, fmt.Errorf("%w: put a secret from `aiondb-ha token` there", errPlaceholder))
			return nil
		}
		l.warn("%s: %v: rotate to a new secret (docs/operate/security.md)", l.origins[field], errPlaceholder)
	}
	switch {
	case meant.Equal(verbatim):
		return []protocol.Secret{meant}
	case l.hasRunWith(verbatim):
		l.warn("%s: a byte order mark, quotes, comments or further lines are part of the secret, because this node has "+
			"run like that. Do not edit them away: rotate to a new secret (docs/operate/security.md)", l.origins[field])
		if meant.Len() < protocol.MinSecretLen {
			return []protocol.Secret{verbatim}
		}
		return []protocol.Secret{verbatim, meant}
	case meant.Len() >= protocol.MinSecretLen:
		return []protocol.Secret{meant, verbatim}
	case meant.Len() > 0:
		return []protocol.Secret{meant} // Validate reports its length
	case err == nil && optional:
		return nil
	case err == nil:
		err = errors.New("line 1: there is only a comment: make a secret with `aiondb-ha token`, or put quotes " +
			"around one that begins with #")
	}
	l.reject(field, file, err)
	return nil
}

// reject reports a fault in a secret. file is "" for one that the setting itself holds.
func (l *loader) reject(field, file string, err error) {
	if file == "" {
		err = errors.New(strings.TrimPrefix(err.Error(), "line 1: "))
	} else {
		err = fmt.Errorf("%s: %w", file, err)
	}
	l.explain(field, err)
	l.origins[field] = alreadyReported
}

// hasRunWith reports whether the state directory of this node depends on a verbatim secret.
func (l *loader) hasRunWith(secret protocol.Secret) bool {
	dir, _ := l.setting("data-dir")
	text, _ := l.setting("node-id")
	id, idErr := textinput.Number(text, nil)
	keys, err := transport.NewIdentity(secret.Bytes())
	return dir != "" && idErr == nil && err == nil &&
		statedir.MayHaveUsed(ha.Config{DataDir: dir, NodeID: protocol.NodeID(id)}.StateDir(), keys.KeyIDs()[0])
}
