package health

import (
	"slices"
	"time"
)

// rota decides which database is visited next. It has no clock and does no I/O.
type rota struct {
	all           []*database
	routine, redo time.Time // the last visit in turn, and the last one for harm
}

// replace takes a new list, and keeps what is known of the databases that have not changed.
func (r *rota) replace(listed []identity) {
	known := map[identity]*database{}
	for _, db := range r.all {
		known[db.identity] = db
	}
	r.all = make([]*database, len(listed))
	for i, id := range listed {
		if r.all[i] = known[id]; r.all[i] == nil {
			r.all[i] = &database{identity: id}
		}
	}
}

// repeatAll makes all visits due. Their findings count until then.
func (r *rota) repeatAll() {
	for _, db := range r.all {
		db.visited = time.Time{}
	}
}

// note records a finding. If harm has come or gone, the others of its kind have probably changed too.
func (r *rota) note(db *database, f finding) {
	for _, other := range r.all {
		if f.harm != db.harm && other != db && other.kind == db.kind && other.harm != f.harm {
			other.visited = time.Time{}
		}
	}
	if db.finding = f; f.harm == 0 {
		db.less, db.better, db.shared = nil, nil, false
	}
}

// lastOfKinds returns the latest visit to each kind.
func (r *rota) lastOfKinds() map[string]time.Time {
	last := map[string]time.Time{}
	for _, db := range r.all {
		if db.visited.After(last[db.kind]) {
			last[db.kind] = db.visited
		}
	}
	return last
}

// ofNewKind returns a database of a kind that awaits its first visit, or nil.
func (r *rota) ofNewKind() *database {
	last := r.lastOfKinds()
	return r.oldest(func(db *database) bool { return last[db.kind].IsZero() })
}

// next returns the database to visit now, or nil. When all have had a visit, one follows every visitEvery, with the
// kinds in turn, and another one while a database has harm.
func (r *rota) next(now time.Time) *database {
	if due := r.oldest(func(db *database) bool { return db.visited.IsZero() }); due != nil {
		return due
	}
	if harmed := r.oldest(func(db *database) bool { return db.harm > 0 }); harmed != nil && now.Sub(r.redo) >= visitEvery {
		r.redo = now
		return harmed
	}
	if now.Sub(r.routine) < visitEvery || len(r.all) == 0 {
		return nil
	}
	r.routine = now
	last := r.lastOfKinds()
	kind := slices.MinFunc(r.all, func(a, b *database) int { return last[a.kind].Compare(last[b.kind]) }).kind
	return r.oldest(func(db *database) bool { return db.kind == kind })
}

// oldest returns the database that has waited longest among some, or nil.
func (r *rota) oldest(among func(*database) bool) (found *database) {
	for _, db := range r.all {
		if among(db) && (found == nil || db.visited.Before(found.visited)) {
			found = db
		}
	}
	return found
}
