package torture

import (
	"bytes"
	_ "embed"
	"fmt"
	"html/template"
	"math"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

//go:embed report.html
var reportPage string

// The dimensions of the timeline, in pixels.
const (
	laneHeight = 26
	laneGap    = 6
	axisHeight = 22
	writeArea  = 90
	// pixelsPerSecond is the scale, as long as the width stays between minWidth and
	// maxWidth.
	pixelsPerSecond = 24.0
	minWidth        = 1000.0
	maxWidth        = 30000.0
	// minMark is the smallest width of a bar.
	minMark = 2.0
	// gapShown is the shortest time without acknowledged writes that is drawn.
	gapShown = 50 * time.Millisecond
	// minBucket is the shortest time that a column of the writes covers.
	minBucket = 100 * time.Millisecond
	// labelRoom is the smallest width at which a bar shows its label.
	labelRoom = 46.0
	// ticksEvery is the approximate distance between the marks of the axis.
	ticksEvery = 110.0
)

// bar is a rectangle of the timeline.
type bar struct {
	X, Y, W, H float64
	Class      string
	Label      string // inside, if it fits
	Title      string // shown under the pointer
}

type label struct {
	X, Y float64
	Text string
}

// timeline is the picture of a run, as the page draws it.
type timeline struct {
	Width, Height float64
	Lanes         []label
	Bars          []bar
	Area          string // of the writes: a path
	AreaTop       label
	Ticks         []label
}

// drafter builds a timeline.
type drafter struct {
	from, until time.Duration
	scale       float64 // pixels per second
	timeline
}

func (l *drafter) x(at time.Duration) float64 {
	at = min(max(at, l.from), l.until)
	return math.Round((at-l.from).Seconds()*l.scale*10) / 10
}

// add adds a bar for something that lasted from one time to another. It does nothing if
// that is outside the timeline.
func (l *drafter) add(from, to time.Duration, y, h float64, class, text, title string) {
	if to < l.from || from > l.until {
		return
	}
	b := bar{X: l.x(from), Y: y, H: h, Class: class, Title: title}
	b.W = max(l.x(to)-b.X, minMark)
	if b.W >= labelRoom || float64(len(text))*6.5 < b.W {
		b.Label = text
	}
	l.Bars = append(l.Bars, b)
}

// seconds formats a time of the run.
func seconds(d time.Duration) string { return fmt.Sprintf("%.2f s", d.Seconds()) }

// draw makes the timeline of a run: the faults, the primaries, the disruptions of each
// node, and the acknowledged writes.
func draw(rec record, f localcluster.Finding) timeline {
	l := &drafter{from: rec.from, until: max(rec.until, rec.from+time.Second)}
	span := (l.until - l.from).Seconds()
	l.Width = min(max(span*pixelsPerSecond, minWidth), maxWidth)
	l.scale = l.Width / span
	y := float64(axisHeight)
	lane := func(name string, height float64) float64 {
		top := y
		l.Lanes = append(l.Lanes, label{Y: top + height/2 + 4, Text: name})
		y += height + laneGap
		return top
	}
	top := lane("fault", laneHeight)
	for _, d := range rec.results {
		end := d.Whole
		if end == 0 {
			end = l.until
		}
		title := fmt.Sprintf("step %s\n%s, from %s, over at %s", d.Step, nodeName(d.Node), seconds(d.From-l.from),
			seconds(d.To-l.from))
		class := "step"
		if d.Whole == 0 {
			title, class = title+"\nnot recovered: "+d.Error, "step bad"
		} else {
			title += fmt.Sprintf("\nrecovered after %s", term.Millis(d.Whole-d.To))
		}
		l.add(d.From, end, top, laneHeight, class, string(d.Step.Fault), title)
	}
	top = lane("primary", laneHeight)
	for i, r := range f.Epochs {
		last := r.Last
		if i+1 < len(f.Epochs) { // later answers are drawn below, as dual acknowledgements
			last = min(last, max(r.First, f.Epochs[i+1].First))
		}
		l.add(r.First, last, top, laneHeight, fmt.Sprintf("epoch n%d", (uint64(r.Node)-1)%maxColours+1),
			fmt.Sprintf("%d · node %s", r.Epoch, r.Node),
			fmt.Sprintf("epoch %d: node %s\nfirst acknowledgement at %s, last at %s\n%s acknowledged writes",
				r.Epoch, r.Node, seconds(r.First-l.from), seconds(r.Last-l.from), term.Count(r.Acks)))
	}
	for i, nodes := range rec.machines {
		name := fmt.Sprintf("machine %d", i+1)
		if len(nodes) == 1 {
			name = nodeName(nodes[0])
		}
		top = lane(name, laneHeight)
		l.Bars = append(l.Bars, bar{X: 0, Y: top, W: l.Width, H: laneHeight, Class: "lane"})
		for _, node := range nodes {
			for _, d := range rec.disruptions {
				l.disruption(d, node, top)
			}
		}
	}
	top = lane("writes", writeArea)
	l.writes(f.Acks, top)
	l.gaps(f, rec.history, top)
	for _, a := range f.Dual {
		l.add(a.End, a.End, top, writeArea, "dual", "",
			fmt.Sprintf("%s acknowledged by node %s in epoch %d at %s, after a later epoch had begun",
				a.Key, a.Node, a.Epoch, seconds(a.End-l.from)))
	}
	l.ticks()
	l.Height = y + 4
	return l.timeline
}

// maxColours is the number of colours for nodes.
const maxColours = 7

// disruption adds a disruption to the lane of a node, if it concerns that node.
func (l *drafter) disruption(d Disruption, node protocol.NodeID, top float64) {
	text, peer := string(d.Kind), d.Peer
	switch {
	case d.Kind == Cut && d.Peer == node:
		peer = d.Node
	case d.Node != node:
		return
	}
	if d.Kind == Cut || d.Kind == OneWay {
		to := "from the clients"
		if peer != protocol.NoNode {
			to = "from node " + peer.String()
		}
		if d.Kind == OneWay {
			to = strings.Replace(to, "from", "to", 1)
		}
		text += " " + to
	}
	end := d.To
	if end == 0 {
		end = l.until
	}
	l.add(d.From, end, top, laneHeight, "disruption "+string(d.Kind), text,
		fmt.Sprintf("node %s: %s\nfrom %s, for %s (step %d)", node, text, seconds(d.From-l.from), term.Millis(end-d.From),
			d.Step))
}

// writes draws the rate of acknowledged writes.
func (l *drafter) writes(acks []localcluster.Op, top float64) {
	span := l.until - l.from
	bucket := max(minBucket, time.Duration(float64(span)*2/l.Width))
	counts := make([]int, int(span/bucket)+1)
	highest := 0
	for _, a := range acks {
		if a.End < l.from || a.End > l.until {
			continue
		}
		i := int((a.End - l.from) / bucket)
		counts[i]++
		highest = max(highest, counts[i])
	}
	if highest == 0 {
		return
	}
	var path strings.Builder
	fmt.Fprintf(&path, "M0 %.1f", top+writeArea)
	for i, n := range counts {
		height := top + writeArea - float64(n)/float64(highest)*writeArea
		fmt.Fprintf(&path, "H%.1fV%.1f", l.x(l.from+time.Duration(i)*bucket), height)
	}
	fmt.Fprintf(&path, "H%.1fV%.1fZ", l.Width, top+writeArea)
	l.Area = path.String()
	l.AreaTop = label{Y: top + 11, Text: fmt.Sprintf("%s/s", term.Count(int(float64(highest)/bucket.Seconds())))}
}

// gaps marks the times without an acknowledged write.
func (l *drafter) gaps(f localcluster.Finding, h localcluster.History, top float64) {
	last := l.from
	note := func(to time.Duration) {
		if to-last < gapShown {
			return
		}
		gap := localcluster.Interval{From: last, To: to}
		connected, excused := gap.Overlap(h.Usable), gap.Overlap(h.WithoutData)
		class, why := "gap", fmt.Sprintf("a quorum was connected for %s of it", term.Millis(connected))
		if connected == 0 {
			class, why = "gap calm", "no quorum was connected"
		} else if connected-excused > f.MaxGap {
			class = "gap bad"
		}
		if excused > 0 {
			why += ", and needed a rewind for " + term.Millis(excused)
		}
		l.add(last, to, top, writeArea, class, "", fmt.Sprintf("no acknowledged write for %s, from %s on\n%s",
			term.Millis(to-last), seconds(last-l.from), why))
	}
	for _, a := range f.Acks {
		if a.End < l.from || a.End > l.until {
			continue
		}
		note(a.End)
		last = a.End
	}
	note(l.until)
}

// ticks adds the time axis.
func (l *drafter) ticks() {
	every := time.Second
	for _, nice := range []time.Duration{time.Second, 2 * time.Second, 5 * time.Second, 10 * time.Second,
		30 * time.Second, time.Minute,
		5 * time.Minute, 15 * time.Minute, time.Hour} {
		if every = nice; every.Seconds()*l.scale >= ticksEvery {
			break
		}
	}
	for t := time.Duration(0); t <= l.until-l.from; t += every {
		l.Ticks = append(l.Ticks, label{X: l.x(l.from + t), Text: t.String()})
	}
}

// fact is one of the figures at the top of the page.
type fact struct {
	Name, Value, Tone string
}

// page is the data of the page.
type page struct {
	Verdict
	Timeline timeline
	Facts    []fact
	Done     []string // faults, and how often
	Colours  []int    // of nodes
	Length   string
	Seed     string
	from     time.Duration
}

// When converts a time of the load to a time of the run, as text.
func (p page) When(ms float64) string {
	return seconds(time.Duration(ms*float64(time.Millisecond)) - p.from)
}

// report returns the report of a run: one HTML file without references to other files.
func report(v Verdict, rec record, f localcluster.Finding) []byte {
	tone := func(good bool) string {
		if good {
			return "good"
		}
		return "bad"
	}
	linear := "yes"
	if !v.Linearizable {
		linear = "no"
		if len(f.Linearity.Illegal) == 0 {
			linear = "not proven"
		}
	}
	p := page{
		Verdict: v, Timeline: draw(rec, f), Length: (rec.until - rec.from).Round(time.Second).String(),
		Seed: fmt.Sprint(v.Seed), from: rec.from,
		Facts: []fact{
			{"acknowledged writes", term.Count(v.AckedWrites), ""},
			{"lost", term.Count(v.LostWrites), tone(v.LostWrites == 0)},
			{"acknowledged by two primaries", term.Count(v.DualPrimaryAcks), tone(v.DualPrimaryAcks == 0)},
			{"linearizable", linear, tone(v.Linearizable)},
			{"longest without a primary*", term.Millis(f.Outage), tone(f.Outage <= f.MaxGap)},
			{"failovers", fmt.Sprint(len(v.Failovers)), ""},
		},
	}
	for i := range maxColours {
		p.Colours = append(p.Colours, i+1)
	}
	for _, name := range FaultNames() {
		if n := v.Faults[Fault(name)]; n > 0 {
			p.Done = append(p.Done, fmt.Sprintf("%s %d", name, n))
		}
	}
	var b bytes.Buffer
	// This fails only if the template is wrong, which its test would detect.
	if err := template.Must(template.New("report").Parse(reportPage)).Execute(&b, p); err != nil {
		return []byte("<!doctype html><p>" + template.HTMLEscapeString(err.Error()))
	}
	return b.Bytes()
}
