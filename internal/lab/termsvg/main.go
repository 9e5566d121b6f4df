// Command termsvg turns the output of a terminal program into an SVG picture. Lines
// appear in the picture when they appeared in the terminal, so that a browser plays the
// recording once in real time and then shows all of it.
//
//	CLICOLOR_FORCE=1 aiondb-ha demo --once | termsvg > docs/demo.svg
package main

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"os"
	"time"
)

func main() {
	screen, err := record(os.Stdin, time.Now)
	if err == nil {
		err = screen.writeSVG(os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "termsvg:", err)
		os.Exit(1)
	}
}

// maxLines bounds the height of a picture.
const maxLines = 200

var errEmpty = errors.New("standard input is empty: pipe the output of a program into termsvg")

// record reads terminal output until its end and notes when each line was completed.
func record(r io.Reader, now func() time.Time) (*screen, error) {
	start := now()
	s := &screen{}
	in := bufio.NewReader(r)
	for {
		text, err := in.ReadString('\n')
		if text != "" {
			if len(s.lines) == maxLines {
				return nil, fmt.Errorf("standard input has more than %d lines", maxLines)
			}
			s.lines = append(s.lines, line{after: now().Sub(start), cells: parseCells(text)})
		}
		switch {
		case err != nil && !errors.Is(err, io.EOF):
			return nil, fmt.Errorf("read standard input: %w", err)
		case err != nil && len(s.lines) == 0:
			return nil, errEmpty
		case err != nil:
			return s, nil
		}
	}
}
