package proxy

// flow follows the messages of a session, and knows what is in flight. Where the protocol leaves a doubt, it counts too
// much. Then the session is not idle, and does not move.
type flow struct {
	pending int  // ReadyForQuery messages that the server owes
	open    bool // messages of the extended protocol wait for their Sync
	inBlock bool // the last ReadyForQuery has reported a transaction

	parses, closes int  // Parse and Close messages without their confirmation
	parseFailed    bool // a Parse has failed or was skipped, at or after the last one of the unnamed statement

	// A server ignores Sync during COPY FROM, but not after it has failed. So the number of answers to the Sync messages
	// between Execute and the end of the data is unknown. The proxy then sends a marker, a Close with a Sync. When the
	// marker is confirmed, nothing from before it is pending.
	executed   bool // the last request was an Execute
	earlySyncs int  // Sync messages since that Execute
	copying    bool // the server reads the data of a COPY
	copyOver   bool // the COPY of that Execute has ended
	marker     markerState
	unsure     int // the part of pending from before the marker

	// After an error in the extended protocol, a server skips all messages up to the next Sync, also a Query. So a Query
	// that follows such messages without a Sync gets its ReadyForQuery only if all of them succeed.
	steps    int    // messages of the extended protocol since the last Sync or Query
	skipping bool   // the server waits for a Sync that the client has not sent yet
	owed     []debt // the part of pending from the first such Query on
	ahead    int    // the part of pending before owed
	blind    bool   // the order of the answers is unknown until nothing is in flight
}

// debt is a ReadyForQuery that the server owes.
type debt struct {
	steps int // see flow.steps
	sync  bool
}

// maxOwed limits flow.owed.
const maxOwed = 1 << 16

type markerState uint8

const (
	markerNone markerState = iota
	markerSent
	markerConfirmed // its ReadyForQuery comes next
)

// inFlight reports whether the server has a request whose answer is not complete.
func (f *flow) inFlight() bool { return f.pending > 0 || f.open }

// idle reports whether the session is between two transactions.
func (f *flow) idle() bool { return !f.inFlight() && !f.inBlock }

// begins reports whether a message of the client begins a request. Only such a message can be held.
func (f *flow) begins(kind byte) bool {
	switch kind {
	case 'd', 'c', 'f', 'S', 'H': // the data and the ends of COPY, Sync, Flush
		return !f.inFlight()
	}
	return !f.open
}

// request records a message of the client. It reports whether the marker has to follow that message.
func (f *flow) request(kind byte) (mark bool) {
	switch kind {
	case 'd', 'H':
	case 'c', 'f':
		f.copyOver = f.executed
	case 'S':
		return f.sync()
	case 'Q', 'F':
		if !f.skipping {
			f.owe(false)
			f.open, f.executed, f.copyOver = false, false, false
		}
	default:
		f.steps++
		f.open, f.executed, f.copyOver, f.earlySyncs = true, kind == 'E', false, 0
		if kind == 'P' {
			f.parses++
		} else if kind == 'C' {
			f.closes++
		}
	}
	return false
}

// abandon records that the last message of the client stays incomplete, so that the server never answers it.
func (f *flow) abandon(kind byte) {
	if (kind == 'Q' || kind == 'F') && !f.skipping {
		f.pending--
		f.open, f.owed, f.blind = true, nil, true
	}
}

// owe records a Sync or a Query.
func (f *flow) owe(sync bool) {
	switch {
	case f.blind:
	case len(f.owed) == maxOwed:
		f.owed, f.blind = nil, true
	case len(f.owed) > 0:
		f.owed = append(f.owed, debt{f.steps, sync})
	case !sync && f.steps > 0:
		f.owed, f.ahead = []debt{{f.steps, sync}}, f.pending
	}
	f.pending++
	f.steps = 0
}

func (f *flow) sync() (mark bool) {
	f.owe(true)
	f.open, f.skipping = false, false
	if !f.copyOver {
		f.earlySyncs++
		return false
	}
	mark = f.earlySyncs > 0 && f.closes == 0 && f.marker == markerNone
	f.executed, f.copyOver = false, false
	if mark {
		f.marker, f.unsure = markerSent, f.pending
		f.owe(true)
	}
	return mark
}

// followed reports whether answer has to see the messages of a type.
func followed(kind byte) bool {
	return kind == 'Z' || kind == '1' || kind == '3' || kind == 'G' || kind == 'E'
}

// stepCount counts the messages of the extended protocol that have succeeded since the last ReadyForQuery. The answers
// to a Query count too, but they come last. It is no part of flow, so that these answers need no lock.
type stepCount int

// note records a message of the server.
func (n *stepCount) note(kind byte) {
	switch kind {
	case '1', '2', '3', 'T', 'n', 'C', 'I', 's':
		*n++
	case 'Z':
		*n = 0
	}
}

// answer records a message of the server. status is its first byte. It reports whether the message answers the marker,
// and is not for the client.
func (f *flow) answer(kind, status byte, done stepCount) (own bool) {
	switch kind {
	case '1':
		f.parses--
	case '3':
		if f.marker != markerSent {
			f.closes--
			return false
		}
		f.pending -= f.unsure
		f.marker, f.unsure = markerConfirmed, 0
		return true
	case 'G':
		f.copying, f.owed, f.blind = true, nil, true
	case 'E':
		f.copyOver = f.copyOver || f.copying && f.executed
		f.copying = false
		f.skip(int(done))
	case 'Z':
		return f.ready(status)
	}
	return false
}

// skip forgets the queries that the server skips because of an error after so many steps.
func (f *flow) skip(done int) {
	if f.pending == 0 {
		f.skipping = f.open
		return
	}
	if len(f.owed) == 0 || f.ahead > 0 || done >= f.owed[0].steps {
		return
	}
	for len(f.owed) > 0 && !f.owed[0].sync {
		f.repay()
	}
	if len(f.owed) == 0 {
		f.open, f.skipping = true, true
	}
}

// repay removes the oldest ReadyForQuery that the server owes.
func (f *flow) repay() {
	f.pending, f.unsure = max(f.pending-1, 0), max(f.unsure-1, 0)
	if f.ahead > 0 {
		f.ahead--
	} else if len(f.owed) > 0 {
		f.owed = f.owed[1:]
	}
}

func (f *flow) ready(status byte) (own bool) {
	f.repay()
	f.inBlock, f.copying = status != 'I', false
	if !f.inFlight() {
		f.parseFailed = f.parseFailed || f.parses != 0
		f.parses, f.closes, f.owed, f.blind = 0, 0, nil, false
	}
	if f.marker == markerConfirmed {
		f.marker = markerNone
		return true
	}
	return false
}
