package password

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// longestLogin is the highest authentication_timeout. A login reads the password when it begins, and shows as a session
// only when it has succeeded.
const longestLogin = 10 * time.Minute

// period is a time in which the role may have had a password. It overlaps its neighbors by the time between two looks.
type period struct {
	password protocol.Secret // empty: one that this node does not know
	from, to time.Time       // zero: no limit
}

// history tells from the start of a session which password it may have used, because PostgreSQL does not record that.
// It has no clock and does no I/O.
type history struct {
	periods []period
	asked   time.Time // before the last look
}

// note records that the role had a password at some moment between asked and answered.
func (h *history) note(password protocol.Secret, asked, answered time.Time) {
	if n := len(h.periods); n == 0 || !h.periods[n-1].password.Equal(password) {
		if n > 0 {
			h.periods[n-1].to = answered
		}
		h.periods = append(h.periods, period{password: password, from: h.asked})
	}
	h.asked = asked
}

// current returns the password of the last look.
func (h *history) current() protocol.Secret { return h.periods[len(h.periods)-1].password }

// revoked returns the periods whose sessions must end.
func (h *history) revoked(accepted []protocol.Secret) []period {
	return slices.DeleteFunc(slices.Clone(h.periods), func(p period) bool { return among(accepted, p.password) })
}

// forget drops the revoked periods from which no login can come any more. Call it when they have no sessions.
func (h *history) forget(accepted []protocol.Secret, now time.Time) {
	h.periods = slices.DeleteFunc(h.periods, func(p period) bool {
		return !among(accepted, p.password) && !p.to.IsZero() && now.Sub(p.to) > longestLogin
	})
}

func among(all []protocol.Secret, password protocol.Secret) bool {
	return slices.ContainsFunc(all, password.Equal)
}
