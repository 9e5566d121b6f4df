package main

import (
	"fmt"
	"html"
	"io"
	"slices"
	"strings"
	"time"
	"unicode/utf8"
)

// screen is everything that a program printed.
type screen struct{ lines []line }

// line is one line of output and the time from the start until it was complete.
type line struct {
	after time.Duration
	cells []cell
}

// cell is one character and its look.
type cell struct {
	char rune
	look look
}

// look is the part of a terminal's character attributes that the picture shows.
type look struct {
	color     byte // the last digit of an SGR foreground color, 30 to 37; 0: the default
	bold, dim bool
}

// parseCells interprets a line of terminal output: colors, and the carriage
// returns and erasures with which a program redraws its progress.
func parseCells(text string) []cell {
	var (
		cells  []cell
		now    look
		column int
	)
	for text = strings.TrimRight(text, "\r\n"); text != ""; {
		if rest, ok := strings.CutPrefix(text, "\x1b["); ok {
			end := strings.IndexFunc(rest, func(r rune) bool { return r >= '@' && r <= '~' })
			if end < 0 {
				break // an escape sequence that was cut off
			}
			switch rest[end] {
			case 'm':
				now = now.apply(rest[:end])
			case 'K':
				cells = cells[:min(column, len(cells))]
			}
			text = rest[end+1:]
			continue
		}
		char, size := utf8.DecodeRuneInString(text)
		text = text[size:]
		switch {
		case char == '\r':
			column = 0
		case char >= ' ':
			if column < len(cells) {
				cells[column] = cell{char, now}
			} else {
				cells = append(cells, cell{char, now})
			}
			column++
		}
	}
	return cells
}

// apply returns the look after an SGR sequence with the given parameters.
func (l look) apply(parameters string) look {
	for p := range strings.SplitSeq(parameters, ";") {
		switch {
		case p == "" || p == "0":
			l = look{}
		case p == "1":
			l.bold = true
		case p == "2":
			l.dim = true
		case len(p) == 2 && p[0] == '3' && p[1] <= '7':
			l.color = p[1]
		}
	}
	return l
}

// The geometry of the picture, in pixels.
const (
	fontSize   = 14
	charWidth  = 8.4 // of the common monospaced fonts at fontSize
	lineHeight = 20
	margin     = 20
)

// colors are those of the eight SGR foreground colors on a dark background.
var colors = map[byte]string{
	'0': "#6e7681", '1': "#ff7b72", '2': "#56d364", '3': "#e3b341",
	'4': "#79c0ff", '5': "#d2a8ff", '6': "#39c5cf", '7': "#e6edf3",
}

// writeSVG draws the screen. Each line has an animation that hides it until it appeared
// in the terminal; a viewer without animations shows everything at once.
func (s *screen) writeSVG(w io.Writer) error {
	columns := 0
	for _, l := range s.lines {
		columns = max(columns, len(l.cells))
	}
	var b strings.Builder
	width, height := 2*margin+float64(columns)*charWidth, 2*margin+len(s.lines)*lineHeight
	fmt.Fprintf(&b,
		`<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 %.0f %d" width="%.0f" height="%d" role="img">`+"\n",
		width, height, width, height)
	fmt.Fprintf(&b, `<style>text{font:%dpx ui-monospace,SFMono-Regular,Menlo,Consolas,"DejaVu Sans Mono",monospace;`+
		`fill:#c9d1d9;white-space:pre;animation:show 1ms backwards}@keyframes show{from{opacity:0}}</style>`+"\n", fontSize)
	b.WriteString(`<rect width="100%" height="100%" rx="8" fill="#0d1117"/>` + "\n")
	for i, l := range s.lines {
		if len(l.cells) == 0 {
			continue
		}
		fmt.Fprintf(&b, `<text y="%d" style="animation-delay:%.2fs">`,
			margin+(i+1)*lineHeight-lineHeight/4, l.after.Seconds())
		writeSpans(&b, l.cells)
		b.WriteString("</text>\n")
	}
	b.WriteString("</svg>\n")
	_, err := io.WriteString(w, b.String())
	return err
}

// writeSpans writes runs of equal look, each at its column, so that text is aligned even
// if the viewer's font has another width.
func writeSpans(b *strings.Builder, cells []cell) {
	for from := 0; from < len(cells); {
		length := slices.IndexFunc(cells[from:], func(c cell) bool { return c.look != cells[from].look })
		if length < 0 {
			length = len(cells) - from
		}
		var text strings.Builder
		for _, c := range cells[from : from+length] {
			text.WriteRune(c.char)
		}
		if strings.TrimSpace(text.String()) != "" {
			look := cells[from].look
			fmt.Fprintf(b, `<tspan x="%.1f" textLength="%.1f"`, margin+float64(from)*charWidth, float64(length)*charWidth)
			if color, ok := colors[look.color]; ok {
				fmt.Fprintf(b, ` fill="%s"`, color)
			}
			if look.bold {
				b.WriteString(` font-weight="bold"`)
			}
			if look.dim {
				b.WriteString(` opacity="0.6"`)
			}
			b.WriteString(">" + html.EscapeString(text.String()) + "</tspan>")
		}
		from += length
	}
}
