package proxy

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"
)

const (
	// reportSetting asks the guard for reports. A server without the guard takes it for a custom variable.
	reportSetting = "aiondb_guard.report"
	// stateParameter has the reports; show_state in postgres/guard/session.h defines them.
	stateParameter = "aiondb_guard.state"
)

// guardReport is what the guard has last said about a session between two transactions. It is zero without a guard.
type guardReport struct {
	changes  string // differs after the session has got state that only a snapshot shows
	drops    string // differs after it may have dropped prepared statements
	identity string
	listing  string // of the settings
}

func parseGuardReport(text string) guardReport {
	words := strings.SplitN(text, " ", 4)
	if len(words) < 4 {
		return guardReport{}
	}
	return guardReport{words[0], words[1], words[2], words[3]}
}

// values returns the fields of the listing, without the custom variables that are only defined.
func (r guardReport) values() []string {
	return slices.DeleteFunc(strings.Fields(r.listing), func(f string) bool {
		return strings.HasPrefix(f, kindDefined+":")
	})
}

// version names the state of a session apart from its settings and its unnamed statement.
type version struct {
	changes, drops, identity string
	statements               uint64
}

// reserve keeps the last snapshot of a session that has sent requests since. With the guard's report, that still
// describes the session until the version changes. A session that never rests then gets the next snapshot in two
// parts, each right before a request. A planned move uses no reserve, because it can wait for a new snapshot.
type reserve struct {
	statements uint64 // Parse and Close messages for named statements

	state *snapshot
	of    version

	asked   *reply    // to the last part, until it is used
	draft   *snapshot // from the first part
	draftOf version
	due     time.Time     // no snapshot begins before
	pause   time.Duration // between the last snapshot and due
}

// describes reports whether the snapshot is that of a session with this version.
func (r *reserve) describes(now version) bool {
	if r.state == nil || r.state.obstacle != "" || now.changes == "" {
		return false
	}
	if !slices.ContainsFunc(r.state.items, item.isStatement) {
		now.drops = r.of.drops
	}
	return r.of == now
}

// postpone sets the time of the next snapshot. The pause doubles while each snapshot is outdated within it.
func (r *reserve) postpone(now time.Time) {
	if r.pause = min(2*r.pause, lingerLimit); now.Sub(r.due) > r.pause {
		r.pause = idleDelay
	}
	r.due = now.Add(r.pause)
}

// version returns that of an idle session. The caller holds mu.
func (s *session) version() version {
	return version{s.link.report.changes, s.link.report.drops, s.link.report.identity, s.reserve.statements}
}

// provide runs before the first message of a transaction is recorded. It returns messages of the proxy that have to
// precede that one. The caller holds the gate and mu.
func (s *session) provide() (messages []byte) {
	r, l, now := &s.reserve, s.link, s.version()
	if now.changes == "" {
		return nil
	}
	if s.snapshot != nil {
		r.state, r.of, r.asked, r.draft = s.snapshot, now, nil, nil
	}
	if s.gather(); r.asked != nil || l.reply.Load() != nil || l.stuck.Load() {
		return nil
	}
	switch {
	case r.draft != nil && r.draftOf == now && s.update(r.draft).obstacle == "": // see readStatements
		messages = r.draft.describeMessages()
	case r.describes(now) || time.Now().Before(r.due) || !s.proxy.chores.takeSpare(time.Now()):
		return nil
	default:
		r.draft, r.draftOf = nil, now
		r.postpone(time.Now())
		s.proxy.metrics.snapshots.Inc()
		messages = itemMessages(nil)
	}
	r.asked = l.expect(transactionSyncs)
	return transaction(messages)
}

// gather uses the answers to a part of a snapshot, if they are complete. The caller holds mu.
func (s *session) gather() {
	r := &s.reserve
	if r.asked == nil || s.link.reply.Load() == r.asked {
		return
	}
	answer, state, err := r.asked, r.draft, r.asked.err
	r.asked, r.draft = nil, nil
	second := state != nil
	if !second && err == nil {
		state, _, err = parseItems(answer.rows)
	}
	switch {
	case isTransient(err):
	case err != nil || s.update(state).obstacle != "":
		r.due = time.Now().Add(lingerLimit)
	case !second && state.describeMessages() != nil:
		r.draft = state
	default:
		state.shapes = string(answer.shapes)
		s.link.keepShapes(state)
		r.state, r.of = state, r.draftOf
	}
}

// update returns a snapshot with the settings of the guard's last report, and without the unnamed statement. The
// caller holds mu.
func (s *session) update(old *snapshot) *snapshot {
	state := *old
	state.updated, state.blank, state.hasUnnamed, state.unnamed = true, false, false, ""
	settings, err := parseListing(s.link.report.listing)
	if err != nil {
		return &snapshot{obstacle: err.Error()}
	}
	state.items = append(settings, slices.DeleteFunc(slices.Clone(old.items), func(it item) bool {
		return !it.isStatement() && it.kind != kindDefault
	})...)
	state.findObstacle()
	sortItems(state.items)
	drift := s.drift // a request may be in flight, whose statements these items lack
	state.obstacle = cmp.Or(old.obstacle, state.obstacle, drift.review(state.items))
	state.addFacts(drift.needed, s.link.parameters)
	return &state
}

// recall returns the state of an idle session without a snapshot, or nil if the reserve is outdated. The caller holds
// mu.
func (s *session) recall() *snapshot {
	r := &s.reserve
	if s.gather(); !r.describes(s.version()) {
		return nil
	}
	return s.update(r.state)
}

// checkLogin checks that a session whose reserve is only its login would begin in the same way on a new link.
func checkLogin(l, old *link) error {
	if l.login.identity != old.login.identity || !slices.Equal(l.login.values(), old.login.values()) {
		return errors.New("on the new server, a login has another role or other defaults")
	}
	return nil
}
