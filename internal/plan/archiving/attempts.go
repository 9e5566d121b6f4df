package archiving

import (
	"maps"
	"time"
)

const (
	// firstRetry is the wait after a file's first failure. It doubles up to lastRetry, and ends at refusedRetry.
	firstRetry, lastRetry, refusedRetry = time.Second, 8 * time.Second, time.Minute
	// downAfter is after how many failures in a row the archive gets only one attempt in each downRetry.
	downAfter, downRetry = 3, 2 * time.Second
	// worksFor is how long an accepted file shows that the archive works.
	worksFor = 5 * time.Second
	// failingFor is how long a replica leaves its files to others after a failure.
	failingFor = 10 * time.Second
	// maxRefusals is after how many refusals a file gets only one attempt in each hopelessRetry. An archive that fails at
	// random causes a few.
	maxRefusals, hopelessRetry = 12, 10 * time.Minute
	// overdueAfter is how long the primary fails alone. Most outages are shorter, and two senders cause second copies.
	overdueAfter = 20 * time.Second
)

// Attempts schedules the files that a node sends, by their names. An archive_command does not say why it fails. So a
// file counts as refused if it has failed both before and just after the archive accepted another one.
type Attempts struct {
	files            map[string]attempt
	accepted, failed time.Time // the last of any file
	hurried          time.Time
	streak           int // the failures since accepted
}

type attempt struct {
	first, failed      time.Time // its first and its last failure
	failures, refusals int
}

// Accepted notes that the archive has accepted a file.
func (a *Attempts) Accepted(now time.Time) { a.accepted, a.streak = now, 0 }

// Hurry ends the wait of each file that has failed so far.
func (a *Attempts) Hurry(now time.Time) { a.hurried = now }

// Failed notes the end of an attempt.
func (a *Attempts) Failed(name string, began, now time.Time) {
	f := a.files[name]
	if f.failures == 0 {
		f.first = now
	} else if a.worked(f, began) {
		f.refusals++
	}
	f.failed, f.failures = now, f.failures+1
	if a.files == nil {
		a.files = map[string]attempt{}
	}
	a.files[name], a.failed, a.streak = f, now, a.streak+1
}

// worked reports whether the archive has just accepted a file, and did so after the last failure of f.
func (a *Attempts) worked(f attempt, now time.Time) bool {
	return a.accepted.After(f.failed) && now.Sub(a.accepted) < worksFor
}

// Next returns the file to send now, or "". After a failure it prefers the one that has waited longest, so that no
// number of refused files blocks another.
func (a *Attempts) Next(names []string, now time.Time) (next string) {
	if a.streak >= downAfter && now.Sub(a.failed) < downRetry {
		return ""
	}
	for _, name := range names {
		f := a.files[name]
		if a.due(f, now) && (next == "" || a.streak > 0 && f.failed.Before(a.files[next].failed)) {
			next = name
		}
	}
	return next
}

func (a *Attempts) due(f attempt, now time.Time) bool {
	wait := min(firstRetry<<min(f.failures, maxRefusals)/2, lastRetry)
	if f.refusals >= maxRefusals {
		wait = hopelessRetry
	} else if a.worked(f, now) {
		wait = min(firstRetry<<f.refusals-firstRetry, refusedRetry)
	} else if f.refusals > 1 || f.failures > maxRefusals {
		wait = refusedRetry
	}
	return now.Sub(f.failed) >= wait || f.failed.Before(a.hurried)
}

// Tried reports whether a file has failed.
func (a *Attempts) Tried(name string) bool { return a.files[name].failures > 0 }

// Refused returns the files that the archive refuses, in any order.
func (a *Attempts) Refused() (names []string) {
	for name, f := range a.files {
		if f.refusals > 0 {
			names = append(names, name)
		}
	}
	return names
}

// Overdue returns the files that have failed for long, unless the last attempt of any file has succeeded.
func (a *Attempts) Overdue(now time.Time) (names []string) {
	for name, f := range a.files {
		if a.streak > 0 && now.Sub(f.first) > overdueAfter {
			names = append(names, name)
		}
	}
	return names
}

// Hopeless reports whether a file has been refused too often for chance.
func (a *Attempts) Hopeless(name string) bool { return a.files[name].refusals >= maxRefusals }

// Failing reports whether an attempt has failed lately.
func (a *Attempts) Failing(now time.Time) bool { return now.Sub(a.failed) < failingFor }

// Forget drops the files that nobody needs to send any more.
func (a *Attempts) Forget(settled func(name string) bool) {
	maps.DeleteFunc(a.files, func(name string, _ attempt) bool { return settled(name) })
}
