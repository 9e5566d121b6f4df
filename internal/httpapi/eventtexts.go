package httpapi

import (
	"encoding/json"
	"fmt"
	"sync"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
)

// keptTexts is the number of events whose text a service keeps: as many as the journal has.
const keptTexts = 4096

// eventTexts encodes each event once for all streams. A new stream replays the journal, and a few dozen of them would
// take the processor from Raft's heartbeats.
type eventTexts struct {
	mu    sync.Mutex
	bySeq map[uint64]eventText // the key is the number of the event modulo keptTexts
}

type eventText struct {
	seq  uint64
	text string
}

// of returns record as a Server-Sent Event of the process boot.
func (e *eventTexts) of(boot string, record failover.Record) (string, error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if kept, there := e.bySeq[record.Seq%keptTexts]; there && kept.seq == record.Seq {
		return kept.text, nil
	}
	document, err := json.Marshal(api.Event(record))
	if err != nil {
		return "", err
	}
	if e.bySeq == nil {
		e.bySeq = map[uint64]eventText{}
	}
	text := fmt.Sprintf("id: %s-%d\ndata: %s\n\n", boot, record.Seq, document)
	e.bySeq[record.Seq%keptTexts] = eventText{record.Seq, text}
	return text, nil
}
