package main

import (
	"encoding/xml"
	"errors"
	"io"
	"strings"
	"testing"
	"time"
)

func text(cells []cell) string {
	var b strings.Builder
	for _, c := range cells {
		b.WriteRune(c.char)
	}
	return b.String()
}

func TestParseCells(t *testing.T) {
	for _, test := range []struct{ in, want string }{
		{"plain\n", "plain"},
		{"\x1b[1mbold\x1b[0m text\r\n", "bold text"},
		{"waiting 0.3 s\r\x1b[Kdone", "done"},
		{"waiting\rdone", "doneing"},
		{"cut off \x1b[3", "cut off "},
		{"▆█·\a", "▆█·"},
	} {
		if got := text(parseCells(test.in)); got != test.want {
			t.Errorf("parseCells(%q) = %q, want %q", test.in, got, test.want)
		}
	}
	cells := parseCells("\x1b[1;31mr\x1b[0mn")
	if want := (look{color: '1', bold: true}); cells[0].look != want || cells[1].look != (look{}) {
		t.Errorf("looks are %+v and %+v", cells[0].look, cells[1].look)
	}
}

func TestWriteSVG(t *testing.T) {
	clock := time.Unix(0, 0)
	tick := func() time.Time { clock = clock.Add(time.Second); return clock }
	s, err := record(strings.NewReader("first <&>\n\n\x1b[32mthird\x1b[0m"), tick)
	if err != nil {
		t.Fatal(err)
	}
	var b strings.Builder
	if err := s.writeSVG(&b); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"first &lt;&amp;&gt;", `animation-delay:1.00s`, `animation-delay:3.00s`,
		`fill="#56d364">third`} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("the picture lacks %q:\n%s", want, b.String())
		}
	}
	for d := xml.NewDecoder(strings.NewReader(b.String())); ; {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatalf("the picture is not valid XML: %v", err)
		}
	}
}

func TestRecordEmpty(t *testing.T) {
	if _, err := record(strings.NewReader(""), time.Now); !errors.Is(err, errEmpty) {
		t.Errorf("record of empty input returned %v", err)
	}
}
