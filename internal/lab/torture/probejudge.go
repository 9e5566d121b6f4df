package torture

import (
	"slices"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
)

const (
	// MaxWrongProbe is how long a probe may contradict what clients find, by default.
	MaxWrongProbe = 2 * time.Second
	// unbroken is the longest time between two observations of something that counts as lasting.
	unbroken = 600 * time.Millisecond
)

// answer is what a probe said at a time.
type answer struct {
	at time.Duration
	ok bool
}

// wrongAnswer is a time in which a probe always gave the same wrong answer.
type wrongAnswer struct {
	localcluster.Interval
	ok bool
}

// wrongAnswers compares the answers of a probe with the times at which a client found that the server may
// count as working, and with those at which it must. All are in the order of time.
//
// Success is wrong from one time in may to the next. Failure is wrong during an unbroken series of must. A
// node that does not answer claims nothing.
func wrongAnswers(answers []answer, may, must []time.Duration) (wrong []wrongAnswer) {
	for len(answers) > 0 {
		n := 1
		for n < len(answers) && answers[n].ok == answers[0].ok && answers[n].at-answers[n-1].at <= unbroken {
			n++
		}
		from, to, ok := answers[0].at, answers[n-1].at, answers[0].ok
		answers = answers[n:]
		times := between(must, from, to)
		if ok {
			times = slices.Concat([]time.Duration{from}, between(may, from, to), []time.Duration{to})
		}
		for i := 1; i < len(times); i++ {
			w := wrongAnswer{localcluster.Interval{From: times[i-1], To: times[i]}, ok}
			switch last := len(wrong) - 1; {
			case ok != (w.Length() > unbroken):
			case !ok && last >= 0 && !wrong[last].ok && wrong[last].To == w.From:
				wrong[last].To = w.To
			default:
				wrong = append(wrong, w)
			}
		}
	}
	return wrong
}

// between returns the part of sorted times from one time up to another.
func between(times []time.Duration, from, to time.Duration) []time.Duration {
	i, _ := slices.BinarySearch(times, from)
	j, _ := slices.BinarySearch(times, to)
	return times[i:j]
}
