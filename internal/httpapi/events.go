package httpapi

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/internal/overview"
	"github.com/aiondb/aiondb-ha/internal/pace"
)

// events streams the journal: first the events after ?after= or after the
// Last-Event-ID of a client that reconnects, then new ones as they happen. With
// ?follow=false it answers with the journal as one document.
//
// The ID of an event is "boot-number". Numbers start again when a node restarts.
// The boot shows that a number is from before, so that a client that reconnects
// gets all events of the new process.
func (s *service) events(w http.ResponseWriter, r *request) error {
	after, err := s.startAfter(r)
	if err != nil {
		return err
	}
	follow, err := r.flag("follow", true)
	if err != nil {
		return err
	}
	if !follow {
		answer := api.Events{Events: []api.Event{}} // in JSON an empty list, not null
		for _, record := range s.backend.Journal(after) {
			answer.Events = append(answer.Events, api.Event(record))
		}
		return s.writeReport(w, answer)
	}
	leave, ok := s.streams.enter(caller(r.Request))
	if !ok {
		return api.Errorf(http.StatusServiceUnavailable, api.CodeBusy,
			"the limit of %d open event streams is reached: close one", MaxStreams)
	}
	defer leave()
	s.stream(w, r.Request, after)
	return nil
}

// failovers answers with the failovers of the cluster.
func (s *service) failovers(ctx context.Context, _ *request) (api.Failovers, error) {
	all, silent := s.backend.Failovers(ctx)
	var start overview.Start
	_, _ = s.backend.Read(ctx, fsm.Stale, func(state *fsm.State) { start = overview.StartOf(state) }) // or none is marked
	answer := api.Failovers{Failovers: overview.Describe(all, start), Silent: []api.SilentNode{}}     // not null
	for _, id := range slices.Sorted(maps.Keys(silent)) {
		answer.Silent = append(answer.Silent, api.SilentNode{NodeID: id, Reason: silent[id].Error()})
	}
	return answer, nil
}

// startAfter returns the number of the last event that the client already has.
func (s *service) startAfter(r *request) (uint64, error) {
	if id := r.Header.Get("Last-Event-ID"); id != "" {
		boot, number, _ := strings.Cut(id, "-")
		n, err := strconv.ParseUint(number, 10, 64)
		if err != nil || boot != s.boot {
			return 0, nil // from another process: the client has none of these events
		}
		return n, nil
	}
	text := r.query.Get("after")
	if text == "" {
		return 0, nil
	}
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		return 0, badRequest("after %q: want the number of an event", text)
	}
	return n, nil
}

func (s *service) stream(w http.ResponseWriter, r *http.Request, after uint64) {
	// Subscribe before reading the journal. Events in between then come twice, and
	// the second ones are skipped. Otherwise they could be lost.
	live := s.backend.Events(r.Context())
	out := newEventWriter(w)
	if out.raw("retry: 1000\n\n") != nil {
		return
	}
	if r.Method == http.MethodHead {
		return
	}
	last := uint64(0)
	replay := func(after uint64) error {
		records := s.backend.Journal(after)
		if len(records) > 0 {
			last = max(last, records[len(records)-1].Seq)
		}
		return s.send(out, records...)
	}
	if replay(after) != nil {
		return
	}
	beat := time.NewTicker(s.heartbeat)
	defer beat.Stop()
	for {
		select {
		case <-r.Context().Done():
			return
		case record, open := <-live:
			if !open {
				return
			}
			var err error
			switch {
			case record.Event == failover.RecordsSkipped:
				err = replay(last) // the client was too slow; the journal still has them
			case record.Seq > last:
				last = record.Seq
				err = s.send(out, record)
			}
			if err != nil {
				return
			}
		case <-beat.C:
			if out.raw(": alive\n\n") != nil {
				return
			}
		}
	}
}

// sendLen is the length of text from which send writes, although more events follow.
const sendLen = 32 << 10

// send writes events, in few writes.
func (s *service) send(out *eventWriter, records ...failover.Record) error {
	var texts []byte
	for i, record := range records {
		record.Detail = s.inNotation(record.Detail)
		text, err := s.texts.of(s.boot, record)
		if err != nil {
			return err
		}
		if texts = append(texts, text...); len(texts) >= sendLen || i == len(records)-1 {
			if err := out.write(texts); err != nil {
				return err
			}
			texts = texts[:0]
		}
	}
	return nil
}

// events takes the text of complete events.
type events interface{ raw(text string) error }

// maxJoint is how many bytes of events may wait for a client that reads several watches from one stream.
const maxJoint = 1 << 20

// errNoMore means that all watches of a stream have ended.
var errNoMore = errors.New("no more events")

// jointEvents collects the events of several watches, so that those of a moment take one write.
type jointEvents struct {
	mu    sync.Mutex
	text  []byte
	ended error
	room  *sync.Cond    // text was taken, or the stream has ended
	some  chan struct{} // has a value if there is text, or if the stream has ended
}

func newJointEvents() *jointEvents {
	j := &jointEvents{some: make(chan struct{}, 1)}
	j.room = sync.NewCond(&j.mu)
	return j
}

func (j *jointEvents) raw(text string) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	for len(j.text) > maxJoint && j.ended == nil {
		j.room.Wait()
	}
	j.text = append(j.text, text...)
	j.notify()
	return j.ended
}

func (j *jointEvents) notify() {
	select {
	case j.some <- struct{}{}:
	default:
	}
}

// end makes raw return err, and copy return after the events so far.
func (j *jointEvents) end(err error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.ended = cmp.Or(j.ended, err)
	j.room.Broadcast()
	j.notify()
}

// copy writes the events to out until the stream ends.
func (j *jointEvents) copy(out *eventWriter) {
	var text []byte
	for range j.some {
		j.mu.Lock()
		text, j.text = j.text, text[:0]
		ended := j.ended
		j.room.Broadcast()
		j.mu.Unlock()
		if len(text) > 0 {
			if err := out.write(text); err != nil {
				j.end(err)
				return
			}
		}
		if ended != nil {
			return
		}
	}
}

// eventWriter writes Server-Sent Events. Each write has its own deadline.
type eventWriter struct {
	w       http.ResponseWriter
	control *http.ResponseController
}

func newEventWriter(w http.ResponseWriter) *eventWriter {
	w.Header().Set("Content-Type", "text/event-stream; charset=utf-8")
	w.Header().Set("X-Accel-Buffering", "no")
	return &eventWriter{w: w, control: http.NewResponseController(w)}
}

func (e *eventWriter) raw(text string) error { return e.write([]byte(text)) }

func (e *eventWriter) write(text []byte) error {
	err := e.control.SetWriteDeadline(time.Now().Add(2 * pace.Patience))
	if err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	if _, err := e.w.Write(text); err != nil {
		return err
	}
	return e.control.Flush()
}
