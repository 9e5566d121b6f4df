package sim

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/protocol"
)

// Script is a run: a cluster and its faults. ParseScript reads its text:
//
//	nodes=3 seed=7 rates=951,1000,1049 snapshots; 1.2s crash p 800ms; 3s cut 1 2 1s; 4s rough 20 20 50ms 2s
//
// Every fault ends by itself, so each can be left out. A script with faults that last "forever" has a liveness phase.
type Script struct {
	Nodes     int
	Seed      uint64 // of all random decisions; see package replay
	Rates     []int  // of the nodes' clocks, in ‰
	Snapshots bool   // Raft takes snapshots often
	Limited   bool   // nodes have a MaxFailoverLag, so primaries commit how far they have written
	Quiet     bool   // no fault in it may depose a primary
	Witness   bool   // the last node has no data
	Replog    bool   // the databases are the real internal/replog, not the model
	Early     bool   // with Replog: primaries send records before they have flushed them
	Joining   bool   // the settings list only the founders, or for a new node one member

	// Layout places the nodes: a name of package layout, a round trip between all sites such as "150ms", or
	// "drawn-SEED". With "" the network has no distance and no connections.
	Layout string
	// Timeout is the health check timeout in the settings of the nodes. With 0, a cluster with a layout chooses
	// its own, and any other has the default as its setting.
	Timeout time.Duration
	// Safety allows gaps of any length between writes, for a layout that the timeout does not suit. The distance ends
	// with the last fault, and the cluster must then recover.
	Safety bool

	Faults []Fault
}

// Forever is the length of a permanent fault, which ends only after the liveness phase.
const Forever time.Duration = math.MaxInt64

// Fault is one fault.
type Fault struct {
	At   time.Duration
	Kind string
	A, B Who
	N, M int
	D, E time.Duration
}

// Who names a node, by its ID or by its role when the fault begins.
type Who string

// Nodes named by their role.
const (
	Primary  Who = "p" // the node whose guard is open
	Follower Who = "f" // the running replica with the lowest ID
	Other    Who = "g" // the running replica with the highest ID
	Best     Who = "0" // for a switchover: the product chooses
)

// kinds lists the kinds of faults and their arguments in order: w is a Who, n a number, d a
// duration.
var kinds = map[string]struct{ args, what string }{
	"crash":   {"wd", "a node loses what it has not synced, and starts again after a while"},
	"stop":    {"wd", "a node is closed, and starts again after a while"},
	"pause":   {"wd", "a node is paused for a while"},
	"isolate": {"wd", "a node is cut off from all others"},
	"cut":     {"wwd", "two nodes are cut off from each other"},
	"cutone":  {"wwd", "no messages pass from the first node to the second"},
	"split":   {"wwd", "two nodes reach only each other"},
	"deaf":    {"wnd", "a node accepts no connections: any (0), to its HA port (1), its database (2), or gossip (3)"},
	"mute":    {"wnd", "a node opens no connections; the number is as for deaf"},
	"lag":     {"wdd", "messages from and to a node take this much longer for a while"},
	"full":    {"wnd", "a node has no room for its state directory (0), its database (1), or both (2)"},
	"backlog": {"wdd", "a node's database needs this long to replay its log before a promotion, for a while"},
	"nostart": {"wd", "a node's database follows a primary, but does not start as one"},
	"slow":    {"wdd", "syncs of a node's disk take this much longer for a while"},
	"ail":     {"wnd", "a node's database fails (0), recovers (1), hangs in Demote (2), or restarts (3)"},
	"stick":   {"wd", "a node's disk hangs for a while"},
	"rough":   {"nndd", "‰ of messages lost, ‰ repeated, maximum delay, duration"},
	"drift":   {"wnd", "a node's clock runs at this rate, in ‰, for a while: timers stay as they are"},
	"retime":  {"wnd", "a node restarts with this health check timeout, in ms, and after a while with the usual one"},
	"timing":  {"nd", "the cluster gets this health check timeout, in ms, and after a while the usual one"},
	"switch":  {"w", "the primary is asked to hand over"},
	"demote":  {"wd", "a node is a non-voter for a while"},
	"remove":  {"wd", "a node is removed from the cluster, and added again after a while"},
	"wipe":    {"wd", "a node loses its disk, starts again after a while, and is replaced"},
	"swap":    {"wd", "a new node is added, and after a while a node is removed for good"},
	"grow":    {"", "a new node is added"},
	"replica": {"wd", "the same, but the new node has no vote for a while"},
	"drain":   {"wd", "a node is in maintenance for a while"},
	"rogue":   {"ww", "a follower tells another node to stand for election"},
	"far":     {"dd", "all round trips are this much longer for a while"},
	"link":    {"wwdd", "the round trip between two nodes is this much longer for a while"},
	"lossy":   {"wwnd", "the link between two nodes loses this many ‰ of its packets"},
	"narrow":  {"wwnnd", "the link between two nodes has this many kbit/s, and a queue of this many ms"},
	"redraw":  {"nd", "the links are those of the layout that is drawn from this seed"},
	"bulk":    {"d", "the primary, whichever node that is, fills the queues of its links"},
}

// permanentKinds lists the kinds of faults that can last forever.
var permanentKinds = []string{"crash", "pause", "isolate", "cut", "cutone", "split", "deaf", "mute", "lag", "full",
	"backlog", "nostart", "slow", "ail", "stick"}

// maxSpares bounds the nodes that one script adds.
const maxSpares = 8

// spares returns how many nodes the script adds.
func (s Script) spares() (n int) {
	for _, f := range s.Faults {
		if f.Kind == "swap" || f.Kind == "replica" || f.Kind == "grow" {
			n++
		}
	}
	return min(n, maxSpares)
}

// ParseScript parses the text of a Script.
func ParseScript(text string) (Script, error) {
	var s Script
	parts := strings.Split(text, ";")
	for _, word := range strings.Fields(parts[0]) {
		name, value, _ := strings.Cut(word, "=")
		var err error
		switch name {
		case "nodes":
			s.Nodes, err = strconv.Atoi(value)
		case "seed":
			s.Seed, err = strconv.ParseUint(value, 10, 64)
		case "rates":
			for rate := range strings.SplitSeq(value, ",") {
				n, bad := strconv.Atoi(rate)
				if bad != nil || n <= 0 {
					err = fmt.Errorf("rate %q", rate)
				}
				s.Rates = append(s.Rates, n)
			}
		case "snapshots":
			s.Snapshots = true
		case "limited":
			s.Limited = true
		case "quiet":
			s.Quiet = true
		case "witness":
			s.Witness = true
		case "replog":
			s.Replog = true
		case "early":
			s.Early = true
		case "joining":
			s.Joining = true
		case "layout":
			s.Layout = value
			_, err = layoutNamed(value)
		case "timeout":
			if s.Timeout, err = time.ParseDuration(value); err == nil && s.Timeout <= 0 {
				err = fmt.Errorf("want a positive duration")
			}
		case "safety":
			s.Safety = true
		default:
			err = fmt.Errorf("unknown")
		}
		if err != nil {
			return s, fmt.Errorf("script: %q: %w", word, err)
		}
	}
	if s.Nodes < 1 || s.Nodes > 9 {
		return s, fmt.Errorf("script: %d nodes, want 1 to 9", s.Nodes)
	}
	if s.Safety && s.Layout == "" {
		return s, fmt.Errorf("script: safety needs a layout, such as layout=regions")
	}
	for _, part := range parts[1:] {
		if strings.TrimSpace(part) == "" {
			continue
		}
		f, err := s.parseFault(strings.Fields(part))
		if err != nil {
			return s, fmt.Errorf("script: %q: %w", strings.TrimSpace(part), err)
		}
		s.Faults = append(s.Faults, f)
	}
	slices.SortStableFunc(s.Faults, func(a, b Fault) int { return int(a.At - b.At) })
	return s, nil
}

func (s Script) parseFault(words []string) (f Fault, err error) {
	if len(words) < 2 {
		return f, fmt.Errorf("want a time and a fault")
	}
	if f.At, err = time.ParseDuration(words[0]); err != nil {
		return f, err
	}
	f.Kind = words[1]
	kind, there := kinds[f.Kind]
	if args := words[2:]; !there || len(args) != len(kind.args) {
		return f, fmt.Errorf("unknown fault or wrong number of arguments")
	}
	if f.changesLinks() && s.Layout == "" {
		return f, fmt.Errorf("this fault needs a layout, such as layout=zones")
	}
	for i, arg := range words[2:] {
		repeated := strings.Count(kind.args[:i], kind.args[i:i+1]) > 0
		switch kind.args[i] {
		case 'w':
			if id, bad := strconv.Atoi(arg); arg != string(Primary) && arg != string(Follower) && arg != string(Other) &&
				(bad != nil || id < 0 || id > s.Nodes) {
				return f, fmt.Errorf("there is no node %q", arg)
			}
			if repeated {
				f.B = Who(arg)
			} else {
				f.A = Who(arg)
			}
		case 'n':
			n, bad := strconv.Atoi(arg)
			if bad != nil || n < 0 {
				return f, fmt.Errorf("%q is not a number", arg)
			}
			if repeated {
				f.M = n
			} else {
				f.N = n
			}
		case 'd':
			d, bad := time.ParseDuration(arg)
			if arg == "forever" && i == len(kind.args)-1 && slices.Contains(permanentKinds, f.Kind) {
				d, bad = Forever, nil
			}
			if bad != nil || d < 0 {
				return f, fmt.Errorf("%q is not a duration", arg)
			}
			if repeated {
				f.E = d
			} else {
				f.D = d
			}
		}
	}
	return f, nil
}

// String returns the text of a fault.
func (f Fault) String() string {
	text := fmt.Sprintf("%v %s", f.At, f.Kind)
	seen := map[rune]bool{}
	for _, arg := range kinds[f.Kind].args {
		switch {
		case arg == 'w' && !seen[arg]:
			text += " " + string(f.A)
		case arg == 'w':
			text += " " + string(f.B)
		case arg == 'n' && !seen[arg]:
			text += fmt.Sprintf(" %d", f.N)
		case arg == 'n':
			text += fmt.Sprintf(" %d", f.M)
		case !seen[arg]:
			text += " " + durationText(f.D)
		default:
			text += " " + durationText(f.E)
		}
		seen[arg] = true
	}
	return text
}

func durationText(d time.Duration) string {
	if d == Forever {
		return "forever"
	}
	return d.String()
}

// length returns the field that says how long the fault lasts.
func (f *Fault) length() *time.Duration {
	if strings.HasSuffix(kinds[f.Kind].args, "dd") {
		return &f.E
	}
	return &f.D
}

func (f Fault) permanent() bool { return *f.length() == Forever }

// healed returns when all faults have begun, and only the permanent ones are left.
func (s Script) healed() (at time.Duration) {
	for _, f := range s.Faults {
		if at = max(at, f.At); !f.permanent() {
			at = max(at, f.At+*f.length())
		}
	}
	return at
}

// String returns the script on one line.
func (s Script) String() string {
	text := fmt.Sprintf("nodes=%d seed=%d", s.Nodes, s.Seed)
	if len(s.Rates) > 0 {
		rates := make([]string, len(s.Rates))
		for i, r := range s.Rates {
			rates[i] = strconv.Itoa(r)
		}
		text += " rates=" + strings.Join(rates, ",")
	}
	if s.Snapshots {
		text += " snapshots"
	}
	if s.Limited {
		text += " limited"
	}
	if s.Quiet {
		text += " quiet"
	}
	if s.Witness {
		text += " witness"
	}
	if s.Replog {
		text += " replog"
	}
	if s.Early {
		text += " early"
	}
	if s.Joining {
		text += " joining"
	}
	if s.Layout != "" {
		text += " layout=" + s.Layout
	}
	if s.Timeout > 0 {
		text += " timeout=" + s.Timeout.String()
	}
	if s.Safety {
		text += " safety"
	}
	for _, f := range s.Faults {
		text += "; " + f.String()
	}
	return text
}

// End returns when the last fault begins.
func (s Script) End() time.Duration {
	if len(s.Faults) == 0 {
		return 0
	}
	return s.Faults[len(s.Faults)-1].At
}

func (w Who) id() protocol.NodeID {
	n, err := strconv.Atoi(string(w))
	if err != nil {
		return protocol.NoNode
	}
	return protocol.NodeID(n)
}
