package stream

import "github.com/aiondb/aiondb-ha/postgres/internal/decide"

// kind says when an event comes.
type kind int8

const (
	work    kind = 1 << iota // it comes soon if it can
	timeout                  // it comes if nothing else helps, or earlier
	fault                    // a failure, a client or an operator: it need not come
	// local marks what one replica's stream depends on. The exhaustive search has only these events.
	local
)

// event is something that happens to a node.
type event struct {
	name    string
	kind    kind
	enabled func(*model, *node) bool
	apply   func(*model, *node)
}

// maxEpoch and maxRecords bound the faults.
const maxEpoch, maxRecords = 7, 16

// is reports whether a receiver is in a state, and can act.
func (r walReceiver) is(state receiverState) bool { return r.state == state && !r.hung }

// findsRelay reports whether a receiver that would go on to the primary comes to the relay first.
func (m *model) findsRelay(n *node) bool { return !n.dead && (!n.noSocket || m.lastingSocket) }

// expected reports whether a move waits for a receiver.
func (m *model) expected(n *node) bool {
	return n.move == seated && n.receiver.from == n.seat && (!n.moveStale || !m.checksFence)
}

func (m *model) beginBallot(*node) {
	m.epoch, m.open = m.epoch+1, true
	for i := range m.nodes {
		m.nodes[i].voted, m.nodes[i].vote, m.nodes[i].away = false, "", false
	}
}

func endMove(_ *model, n *node) {
	n.move, n.seat, n.moveStale, n.service = noMove, route{}, false, route{}
}

func endReceiver(_ *model, n *node) { n.receiver = walReceiver{} }

var events = []event{
	// The election.
	{"the primary seems dead", fault | local, func(m *model, _ *node) bool { return m.epoch < m.epochs },
		(*model).beginBallot},
	{"no node is primary", timeout, func(m *model, n *node) bool {
		return !m.open && n.id == m.primary.node && !n.elected && n.primacy == 0
	}, (*model).beginBallot},
	{"a fence begins", work | local, func(m *model, n *node) bool { return !n.dead && n.floor < m.epoch },
		func(m *model, n *node) {
			m.endPrimacy(n)
			n.floor, n.stagesLeft = m.epoch, int8(len(m.stages))
			n.target, n.fork, n.established, n.impatient, n.refused = route{}, "", false, false, false
			n.point(route{})
		}},
	{"the fence goes on", work | local, func(_ *model, n *node) bool { return n.stagesLeft > 0 }, (*model).fenceStep},
	{"the node votes", work, func(m *model, n *node) bool {
		return m.open && !n.dead && !n.voted && n.floor == m.epoch && n.stagesLeft == 0 &&
			(n.spare || !n.rejoining && !n.crashed)
	}, func(m *model, n *node) {
		if n.voted = true; !n.spare {
			n.vote = n.wal
		}
		m.count(n)
	}},
	{"the node learns of the primary", work | local, func(m *model, n *node) bool {
		return !n.dead && n.id != m.primary.node && n.floor == m.primary.epoch && n.stagesLeft == 0 &&
			(n.target != m.primary || n.established != m.established)
	}, func(m *model, n *node) {
		n.target, n.fork, n.established = m.primary, m.fork, m.established
		n.spare = n.spare || n.rejoining && n.established && n.target.epoch > n.had
	}},

	// The owners in a node.
	{"the follower takes a step", work | local, func(_ *model, n *node) bool {
		return !n.dead && n.primacy == 0 && n.cutting == ""
	}, (*model).follow},
	{"the follower no longer waits for a quorum", timeout, func(_ *model, n *node) bool {
		return n.target.epoch != 0 && !n.impatient
	}, func(_ *model, n *node) { n.impatient = true }},
	{"a rewind or a copy ends", work, func(_ *model, n *node) bool { return n.cutting != "" }, (*model).cut},
	{"the mover takes a step", work | local, func(_ *model, n *node) bool {
		return n.target.epoch != 0 && !n.wantsMove && n.move == noMove
	}, (*model).tend},
	{"the node looks at its receiver", work, func(_ *model, n *node) bool {
		return !n.dead && n.receiver.state != noReceiver && !n.serving
	}, (*model).watch},
	{"a promotion begins", work, func(_ *model, n *node) bool { return n.elected && n.cutting == "" },
		func(m *model, n *node) {
			if n.elected = false; !n.crashed && !n.rejoining {
				n.primacy, n.unfit, n.failures, n.confirmed = n.floor, n.outdated, 0, 0
				m.forbid(n.wal != n.vote && n.floor == m.epoch, "the WAL of a node has changed since its vote")
			}
		}},
	{"the promoter takes a step", work, func(_ *model, n *node) bool { return n.primacy != 0 && !n.serving },
		(*model).promote},

	// The turns.
	{"the time of a turn is over", timeout, func(_ *model, n *node) bool { return n.turn.Node != 0 },
		func(m *model, n *node) {
			if n.primacy == m.epoch {
				m.node(n.turn.Node).away = false
			}
			n.turn = decide.Absence{}
		}},
	{"a handover begins", fault, func(m *model, n *node) bool {
		return n.serving && !n.handingOver && m.epoch < m.epochs
	}, func(_ *model, n *node) { n.handingOver = true }},
	{"the handover gets the turn", work, func(m *model, n *node) bool {
		return n.handingOver && m.turn(n, n.id%3+1, decide.Handover)
	}, func(m *model, n *node) {
		m.forbid(n.primacy == m.epoch && m.node(n.id%3+1).away, "the primary shuts down while its successor is away")
		m.endPrimacy(n)
	}},
	{"the write quorum changes", fault, func(_ *model, n *node) bool {
		return n.running && !n.primary && n.primacy == 0 && !n.outdated
	}, func(_ *model, n *node) { n.outdated = true }},
	{"the setting for the way changes", fault, func(_ *model, n *node) bool { return n.id == 2 },
		func(m *model, _ *node) { m.relayOnly = !m.relayOnly }},

	// A move.
	{"a move begins", work | local, func(_ *model, n *node) bool { return n.wantsMove }, func(m *model, n *node) {
		state := n.receiver.state
		if n.wantsMove = false; n.leads.epoch != 0 && n.counted && n.receiver.known &&
			(state == relayed || state == registered && !m.startsWorking) {
			n.move, n.seat = asked, n.leads
			n.seat.start = m.node(n.seat.node).starts
		}
	}},
	{"the usher answers the move", work | local, func(_ *model, n *node) bool { return n.move == asked },
		func(m *model, n *node) {
			if p := m.ask(n, decide.Move); p == nil {
				endMove(m, n)
			} else {
				m.sit(p, n, directNames[n.id-1])
				n.move, n.seat.start = seated, p.starts
			}
		}},
	{"the service file changes", work | local, func(m *model, n *node) bool {
		return n.service != n.seat && (n.move == seated || n.move == asked && !m.seatsFirst)
	}, func(_ *model, n *node) {
		n.service = n.seat
		n.receiver.doomed = n.receiver.doomed || n.open() && n.receiver.state < redirected
	}},
	{"the relay answers a receiver that would go on", work | local, func(m *model, n *node) bool {
		return n.receiver.is(withDirectFile) && m.findsRelay(n)
	}, func(m *model, n *node) {
		r := &n.receiver
		if !m.expected(n) {
			r.doomed = true
			return
		}
		r.state, r.known, r.misfiled, n.move = redirected, true, n.moveStale, taken
		if m.restoresFirst {
			n.service = route{}
		}
	}},
	{"the move ends", work | local, func(_ *model, n *node) bool { return n.move == taken || n.moveStale }, endMove},
	{"the move takes too long", timeout | local, func(_ *model, n *node) bool { return n.move != noMove }, endMove},

	// The receiver.
	{"a receiver starts", work | local, func(_ *model, n *node) bool {
		return n.receiver.state == noReceiver && n.running && !n.told && !n.lags && !n.stuck && !n.lastReceiver &&
			!n.primary
	}, func(_ *model, n *node) {
		n.receiver, n.lastReceiver = walReceiver{state: withRelayFile}, n.dead
		if n.service != (route{}) {
			n.receiver = walReceiver{state: withDirectFile, from: n.service}
		}
	}},
	{"the receiver connects to the relay", work | local, func(_ *model, n *node) bool {
		return n.receiver.is(withRelayFile)
	}, func(_ *model, n *node) {
		if n.dead || n.noSocket {
			n.receiver.doomed = true
		} else {
			n.receiver.state, n.receiver.known = parked, true
		}
	}},
	{"the relay passes the receiver on", work | local, func(m *model, n *node) bool {
		return n.receiver.state == parked && m.usher(n.leads) != nil
	}, func(m *model, n *node) {
		if n.move != noMove && m.holdsReceivers {
			n.receiver.doomed = true
		} else {
			n.receiver.state, n.receiver.from, n.receiver.counts = registered, n.leads, n.counted
		}
	}},
	{"the usher seats the relayed stream", work | local, func(m *model, n *node) bool {
		return n.receiver.is(registered) && m.usher(n.receiver.from) != nil
	}, func(m *model, n *node) {
		p := m.node(n.receiver.from.node)
		if n.receiver.counts {
			m.sit(p, n, relayedNames[n.id-1])
		}
		m.attach(n, p, relayed, n.receiver.counts)
	}},
	{"the receiver finds no relay", work | local, func(m *model, n *node) bool {
		return n.receiver.is(withDirectFile) && !m.findsRelay(n)
	}, func(_ *model, n *node) { n.receiver.state = redirected }},
	{"the receiver reaches the server", work | local, func(_ *model, n *node) bool { return n.receiver.is(redirected) },
		func(m *model, n *node) {
			p := m.node(n.receiver.from.node)
			late := p.starts != n.receiver.from.start
			m.attach(n, p, streamsDirect, !late || !m.namesStart)
			m.forbid(late && n.receiver.counts, "a later server counts the replica")
		}},
	{"WAL flows", work, func(m *model, n *node) bool { return n.receiver.attached && !n.receiver.hung }, (*model).flow},
	{"the receiver exits", work | local, func(_ *model, n *node) bool { return n.receiver.doomed && !n.receiver.hung },
		endReceiver},
	{"the receiver fails", fault | local, func(_ *model, n *node) bool {
		return n.receiver.state != noReceiver && !n.receiver.hung
	}, endReceiver},
	{"the receiver hangs", fault, func(_ *model, n *node) bool { return n.receiver.state != noReceiver },
		func(_ *model, n *node) { n.receiver.hung = true }},

	// The server.
	{"the server replays", work | local, func(_ *model, n *node) bool { return n.lags && !n.stuck },
		func(_ *model, n *node) { n.lags, n.crashed = false, false }},
	{"the replay hangs", fault, func(_ *model, n *node) bool { return n.running && !n.primary },
		func(_ *model, n *node) { n.stuck = true }},
	{"the server promotes itself", work, func(_ *model, n *node) bool {
		return n.told && !n.primary && !n.lags && !n.stuck && !n.dead
	}, func(m *model, n *node) {
		if n.receiver.state != noReceiver {
			n.receiver.doomed = true
			return
		}
		m.forbid(n.outdated, "a primary counts by an old write quorum")
		m.forbid(n.wal.epoch() == n.primacy, "a timeline begins twice")
		n.primary, n.standby, n.led, n.wal = true, false, n.primacy, n.wal+wal(rune(n.primacy))
	}},
	{"a client commits", fault, func(_ *model, n *node) bool { return n.primary && len(n.wal) < maxRecords },
		func(_ *model, n *node) { n.wal, n.idle = n.wal+wal(rune(n.led)), false }},
	{"the primary rests", timeout, func(_ *model, n *node) bool { return n.primary && !n.idle },
		func(_ *model, n *node) { n.idle = true }},
	{"a client reads a former primary", work, func(_ *model, n *node) bool {
		return n.running && n.standby && !n.withheld && !n.rejoining && n.wal.epoch() == n.led
	}, func(m *model, n *node) { m.promise(&m.shown, n.wal, lostRead) }},
	{"the primary removes WAL", fault, func(m *model, n *node) bool {
		p := m.usher(n.target)
		return p != nil && !n.receiver.attached && len(p.wal) > len(n.wal)
	}, func(_ *model, n *node) { n.refused = true }},
	{"the primary's server restarts", fault | local, func(m *model, n *node) bool {
		p := m.usher(n.target)
		return p != nil && p.serving && p.starts < m.restarts && !m.onlyFence
	}, func(m *model, n *node) {
		p := m.node(n.target.node)
		m.end(p)
		p.running, p.primary, p.starts = true, true, p.starts+1
	}},

	// Crashes, and files.
	{"the server crashes", fault | local, func(m *model, n *node) bool { return n.running && n.starts < m.restarts },
		(*model).crash},
	{"the node dies", fault | local, func(m *model, n *node) bool { return !n.dead && n.starts < m.restarts },
		func(m *model, n *node) {
			if n.primacy == m.epoch && n.turn.Node != 0 {
				m.node(n.turn.Node).away = false
			}
			r := &n.receiver
			n.dead, n.memory, n.lastReceiver = true, memory{}, r.state != noReceiver
			if r.known = false; r.state >= parked && r.state <= relayed { // it has lost its connection
				*r = walReceiver{}
			}
		}},
	{"the node starts again", work | local, func(_ *model, n *node) bool { return n.dead }, func(m *model, n *node) {
		m.end(n)
		n.dead, n.crashed, n.noSocket, n.service, n.stagesLeft = false, true, false, route{}, int8(len(m.stages))
	}},
	{"the socket goes", fault | local, func(m *model, n *node) bool { return m.socketGoes && !n.noSocket },
		func(_ *model, n *node) { n.noSocket = true }},
	{"somebody edits the service file", fault | local, func(m *model, n *node) bool {
		return m.fileEdited && n.leads.epoch != 0
	}, func(m *model, n *node) {
		n.service, m.edited = n.leads, true
		n.service.start = m.node(n.leads.node).starts
	}},
	{"the node repairs its files", timeout | local, func(_ *model, n *node) bool { return !n.dead },
		func(_ *model, n *node) {
			if n.noSocket = false; n.move == noMove {
				n.service = route{}
			}
		}},
}
