package aiontest

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

// Each block of SQL on the page of AionDB's faults gives the wrong answers that its comments name.
func TestFaultsOfALoneServer(t *testing.T) {
	needRealServer(t, false)
	page, err := os.ReadFile("../../../docs/aiondb/faults.md")
	blocks := regexp.MustCompile("(?s)\n### ([^\n]*).*?```(sql|sh)\n(.*?)\n```").FindAllStringSubmatch(string(page), -1)
	if err != nil || len(blocks) == 0 {
		t.Fatal("no examples: ", err)
	}
	for _, block := range blocks {
		if block[2] == "sql" {
			t.Run(block[1], func(t *testing.T) { showFault(t, block[3]) })
		}
	}
}

func showFault(t *testing.T, script string) {
	t.Chdir(t.TempDir()) // for BACKUP
	dir, shown := t.TempDir(), false
	c, kill := Lone(t, Server(t), dir)
	for line := range strings.SplitSeq(script, "\n") {
		if line == "-- kill the server, and start it again" {
			kill()
			c, kill = Lone(t, Server(t), dir)
			continue
		}
		sql, comment, _ := strings.Cut(line, " -- ")
		session := c
		if comment == "in a second session" {
			session, comment = Connect(t, ConnString(c.Conn().RemoteAddr().String())), ""
		}
		want, _, checked := strings.Cut(comment, "; right: ")
		rows, err := session.Try(sql)
		got := cmp.Or(strings.Join(rows, ", "), "no row")
		if failure, fails := strings.CutPrefix(want, "ERROR: "); fails && strings.Contains(fmt.Sprint(err), failure) {
			got, err = want, nil
		}
		if shown = shown || checked; err != nil || checked && got != want {
			t.Errorf("%s: got %s, %v: correct the page, or remove a fault that is cured", line, got, err)
		}
	}
	if !shown {
		t.Error("the example names no wrong answer")
	}
}
