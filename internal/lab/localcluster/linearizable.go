package localcluster

import (
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// Linearity is the result of CheckLinearizable.
type Linearity struct {
	Ops      int      // requests checked
	Keys     int      // keys with at least one request
	Illegal  []string // keys for whose requests no valid order exists
	Unproven []string // keys whose check did not end in time
	Reason   error    // describes the first illegal key
}

// OK reports whether all requests are proven to be linearizable.
func (l Linearity) OK() bool { return len(l.Illegal) == 0 && len(l.Unproven) == 0 }

// register is the model of one key: a value, "" at first.
var register = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		value, op, outcome := state.(string), input.(*Op), output.(Outcome)
		switch op.Kind {
		case OpGet:
			return op.Seen == value, value
		case OpPut:
			return true, op.Value
		case OpCompare:
			switch {
			case outcome == Differs:
				return value != op.Old, value
			case value == op.Old:
				return true, op.Value
			default: // only a compare of unknown outcome may have found another value
				return outcome == Unknown, value
			}
		}
		return false, value
	},
}

// CheckLinearizable checks for each key whether some order of its requests explains their
// answers, with every request taking effect between its start and its end. A write of
// unknown outcome may take effect at any time after its start, or never. Refused requests
// and reads without an answer do not count. limit bounds the time for each key, because
// the check takes exponential time in the worst case.
func CheckLinearizable(ops []Op, limit time.Duration) Linearity {
	keys := map[string][]*Op{}
	var order []string
	for i := range ops {
		o := &ops[i]
		if keys[o.Key] == nil {
			order = append(order, o.Key)
		}
		keys[o.Key] = append(keys[o.Key], o)
	}
	slices.Sort(order)
	l := Linearity{Ops: len(ops), Keys: len(order)}
	results := make([]porcupine.CheckResult, len(order))
	errs := make([]error, len(order))
	var wg sync.WaitGroup
	next := make(chan int)
	for range max(1, runtime.GOMAXPROCS(0)) {
		wg.Go(func() {
			for i := range next {
				results[i], errs[i] = checkKey(keys[order[i]], limit)
			}
		})
	}
	for i := range order {
		next <- i
	}
	close(next)
	wg.Wait()
	for i, key := range order {
		switch results[i] {
		case porcupine.Ok:
		case porcupine.Illegal:
			l.Illegal = append(l.Illegal, key)
			if l.Reason == nil {
				l.Reason = errs[i]
			}
		case porcupine.Unknown:
			l.Unproven = append(l.Unproven, key)
		}
	}
	return l
}

// checkKey checks the requests to one key.
func checkKey(ops []*Op, limit time.Duration) (porcupine.CheckResult, error) {
	if err := checkRevisions(ops); err != nil {
		return porcupine.Illegal, err
	}
	seen := map[string]bool{}
	var lastDiffers time.Duration
	for _, o := range ops {
		if o.Outcome == OK && o.Kind == OpGet {
			seen[o.Seen] = true
		}
		if o.Kind == OpCompare && (o.Outcome == OK || o.Outcome == Unknown) {
			seen[o.Old] = true
		}
		if o.Outcome == Differs {
			lastDiffers = max(lastDiffers, o.End)
		}
	}
	var history []porcupine.Operation
	for _, o := range ops {
		switch {
		case o.Outcome == Refused, o.Outcome == Unknown && o.Kind == OpGet:
			continue
		case o.Outcome == Unknown && !seen[o.Value] && o.Start > lastDiffers:
			// Nobody saw this value, and no compare failed because of it. Every valid order
			// with this write remains valid without it.
			continue
		}
		end := int64(o.End)
		if o.Outcome == Unknown {
			end = math.MaxInt64
		}
		history = append(history, porcupine.Operation{
			ClientId: o.Client, Input: o, Call: int64(o.Start), Output: o.Outcome, Return: end,
		})
	}
	result, info := porcupine.CheckOperationsVerbose(register, history, limit)
	if result != porcupine.Illegal {
		return result, nil
	}
	return result, explain(ops, history, info)
}

// explain returns an error that names the first request that does not fit into the
// longest valid order.
func explain(ops []*Op, history []porcupine.Operation, info porcupine.LinearizationInfo) error {
	longest := 0
	var stuck *Op
	for _, partition := range info.PartialLinearizationsOperations() {
		for _, order := range partition {
			if len(order) < longest {
				continue
			}
			longest = len(order)
			in := map[*Op]bool{}
			for _, o := range order {
				in[o.Input.(*Op)] = true
			}
			stuck = nil
			for _, o := range history {
				if op := o.Input.(*Op); !in[op] && op.Outcome != Unknown && (stuck == nil || op.End < stuck.End) {
					stuck = op
				}
			}
		}
	}
	err := fmt.Errorf("key %s: its %d requests have no valid order", ops[0].Key, len(ops))
	if stuck != nil {
		err = fmt.Errorf("%w; the first that does not fit: %s", err, stuck)
	}
	return err
}

// errRevision means that two values have the same revision, or one value has two.
var errRevision = errors.New("values and revisions do not match")

// checkRevisions checks that each value always comes with the same revision.
func checkRevisions(ops []*Op) error {
	value, rev := map[uint64]string{}, map[string]uint64{}
	for _, o := range ops {
		if o.Outcome != OK || o.Rev == 0 {
			continue
		}
		v := o.held()
		if was, ok := value[o.Rev]; ok && was != v {
			return fmt.Errorf("key %s: %w: %d is %q and %q: %s", o.Key, errRevision, o.Rev, was, v, o)
		}
		if was, ok := rev[v]; ok && was != o.Rev {
			return fmt.Errorf("key %s: %w: %q has %d and %d: %s", o.Key, errRevision, v, was, o.Rev, o)
		}
		value[o.Rev], rev[v] = v, o.Rev
	}
	return nil
}
