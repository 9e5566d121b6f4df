package aiondb

import (
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Every mirror has the password of the nodes' role, also that of a removed node. So the name of the role ends with a
// mark of the cluster secret, and the primary replaces the role when that secret is no longer accepted.

// nodeRole matches the roles that nodes have made, in this cluster or in the one that a backup is from.
var nodeRole = regexp.MustCompile(`^` + rolePrefix + `[a-z2-7]{8}(_[0-9a-f]{8})?$`)

var errNoPause = errors.New("that needs a moment without open transactions: end the long ones")

func markOf(password protocol.Secret) string {
	sum := sha256.Sum256(password.Bytes())
	return fmt.Sprintf("_%x", sum[:4])
}

// passwords returns Config.Passwords now, or nil.
func (db *DB) passwords() []protocol.Secret {
	if db.cfg.Passwords == nil {
		return nil
	}
	return db.cfg.Passwords()
}

// markedLogin is newLogin with the mark of the secret in use.
func (db *DB) markedLogin() mirror.Login {
	login := newLogin()
	if all := db.passwords(); len(all) > 0 {
		login.User += markOf(all[0])
	}
	return login
}

// loginKeeper replaces the role of the nodes during a tenure. Each step leaves a role with which the next primary can
// log in, and that primary does the remaining steps.
type loginKeeper struct {
	*tenure
	retry backoff
	tidy  bool // the server has no other role of a node
}

// tend must not overlap a renewal of the mirror.
func (k *loginKeeper) tend() {
	accepted, user := k.db.passwords(), k.db.mirror.Summary().Login.User
	revoked := !slices.ContainsFunc(accepted, func(p protocol.Secret) bool { return strings.HasSuffix(user, markOf(p)) })
	if len(accepted) == 0 || k.tidy && !revoked || !k.retry.due() || k.held.Load() != nil {
		return
	}
	err := k.replace(revoked)
	if k.tidy = err == nil; k.tidy {
		k.retry = backoff{}
		k.loginFailure.Store("")
	} else if k.ctx.Err() == nil {
		k.retry.failed()
		k.loginFailure.Store(err.Error())
	}
}

// replace gives the nodes a new role if theirs is revoked, and drops their other roles.
func (k *loginKeeper) replace(revoked bool) error {
	c, login := k.server.control, k.db.mirror.Summary().Login
	// The random text keeps the answer from coming out of the server's cache.
	roles, err := c.query(k.ctx, "SELECT rolname FROM pg_catalog.pg_roles WHERE rolname <> "+literal(rand.Text()))
	if revoked {
		login = k.db.markedLogin()
	}
	roles = slices.DeleteFunc(roles, func(row []string) bool {
		return row[0] == login.User || !nodeRole.MatchString(row[0])
	})
	if err != nil || len(roles) == 0 && !revoked {
		return err
	}
	// A change of the catalog would make the clients' transactions fail that have used a sequence.
	release, err := k.quiesce(usualHold, false)
	if err != nil {
		return errNoPause
	}
	defer release()
	if !k.gate.Idle() || k.held.Load() != nil {
		return errNoPause
	}
	if revoked {
		_, err := c.query(k.ctx, "CREATE ROLE "+identifier(login.User)+" SUPERUSER LOGIN PASSWORD "+literal(login.Password))
		if err != nil {
			return err
		}
		k.nextLogin.Store(&login)
		if err := k.rounds.await(); err != nil {
			return err
		}
	}
	c.become(k.ctx, login)
	for _, row := range roles {
		if _, err := c.query(k.ctx, "DROP ROLE IF EXISTS "+identifier(row[0])); err != nil {
			return err
		}
		k.db.logger.Info("dropped a former role of the nodes", "role", row[0])
	}
	return k.rounds.await()
}
