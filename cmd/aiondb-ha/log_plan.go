package main

import (
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/jsonlstore"
)

// planBody is the plan in the result of log verify, as JSON.
type planBody struct {
	Opens        bool        `json:"opens"`
	Recovery     []string    `json:"recovery"`
	Repair       *repairBody `json:"repair,omitempty"`
	Unrepairable string      `json:"unrepairable,omitempty"`
}

func newPlanBody(p jsonlstore.Plan) planBody {
	body := planBody{Opens: p.Refusal == nil, Recovery: append([]string{}, p.Recovery...)}
	if p.Unrepairable != nil {
		body.Unrepairable = p.Unrepairable.Error()
	} else if p.Repair.Needed() {
		body.Repair = new(newRepairBody(p.Repair, false, nil))
	}
	return body
}

// plan adds what the next start and a repair would do.
func (t logTable) plan(r jsonlstore.Report) {
	p, log := r.Plan, r.Plan.Repair.Log
	for _, step := range p.Recovery {
		t.row("next start", "will %s", step)
	}
	if p.Refusal != nil {
		t.row("next start", "will fail, and change nothing")
	} else if log.Cut {
		t.row("next start", "will open the log; reading a damaged entry will fail")
	}
	loss := "lose no entry"
	if log.Cut || log.LostCommitted > 0 {
		loss = "keep " + entriesOf(log.KeptEntries, log.KeptFirst, log.KeptLast) + " and lose the rest"
	}
	if p.Repair.State.NeedsReset {
		loss += ", and forget the node's votes"
	}
	if p.Unrepairable != nil {
		t.row("repair", "%s", term.Safe(p.Unrepairable.Error()))
	} else if p.Repair.Needed() {
		t.row("repair", "would %s; `aiondb-ha log repair DIR` has the details", loss)
	}
}
