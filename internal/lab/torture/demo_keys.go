package torture

import (
	"bytes"
	"context"
	"unicode"

	"github.com/aiondb/aiondb-ha/internal/lab/playground"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

var keyActions = map[rune]playground.Action{'k': playground.Kill, 'f': playground.Freeze, 'r': playground.Revive}

// printControls names the dashboard and the keys.
func (d *demo) printControls(page string) {
	d.Line("  %s  the cluster keeps running under a light load, until %s", d.Bold("your turn"), d.Bold("Ctrl-C"))
	d.Line("")
	d.Line("    %s  the live timeline, with buttons for each node", d.Cyan(page))
	if term.IsTerminal(d.cfg.Keys) {
		d.Line("    %s kills the primary, %s freezes it, %s revives all; %s kills node 2", d.Bold("k"), d.Bold("f"),
			d.Bold("r"), d.Bold("2k"))
		d.Line("    %s counts acknowledged and lost writes, %s quits", d.Bold("c"), d.Bold("q"))
	}
	d.Line("")
}

// typed returns the keys in one read from the terminal. Several keys arrive together if they are typed quickly or
// cross a network. A read with anything but the demo's keys is an escape sequence or pasted text, and has none.
func typed(read []byte) []byte {
	if len(read) > 1 && len(bytes.Trim(bytes.ToLower(read), "123456789kfrcq \r\n")) > 0 {
		return nil
	}
	return read
}

// keys returns what handles the keys of the terminal. A digit chooses the node for the next key.
func (d *demo) keys(ctx context.Context, ground *playground.Playground, quit func()) func([]byte) {
	chosen := protocol.NoNode
	press := func(key byte) {
		node := chosen
		chosen = protocol.NoNode
		switch letter := unicode.ToLower(rune(key)); {
		case key >= '1' && key <= '9':
			chosen = protocol.NodeID(key - '0')
		case letter == 'q':
			quit()
		case letter == 'c':
			acked, checked, lost := ground.Count()
			d.news("%s acknowledged, %s lost of %s read back", d.Bold(term.Count(acked)), zeroIsGood(d.Style, lost),
				term.Count(checked))
		case keyActions[letter] != "":
			if err := ground.Act(ctx, keyActions[letter], node); err != nil {
				d.news("%v", err)
			}
		}
	}
	return func(read []byte) {
		for _, key := range typed(read) {
			press(key)
		}
	}
}
