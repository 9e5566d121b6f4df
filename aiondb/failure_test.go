package aiondb

import (
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/aiondb/internal/format"
)

// appendUnknownRecord continues the catalog log of the primary's server as a later AionDB might.
func (g *group) appendUnknownRecord() {
	dir := g.DBs[1].tenure.Load().server.dir
	numbers, err := format.Catalog.Segments(dir)
	g.Must(err)
	file, err := os.OpenFile(filepath.Join(dir, format.Catalog.Segment(numbers[len(numbers)-1])), os.O_RDWR|os.O_APPEND, 0)
	g.Must(err)
	defer file.Close()
	mode, err := format.ReadHeader(file)
	g.Must(err)
	var records format.Scanner
	var chain format.Chain
	records.Reset(file, format.HeaderBytes, format.SegmentBytes)
	for r, _ := records.Next(); r != nil; r, _ = records.Next() {
		g.Must(chain.Add(r))
	}
	_, err = file.Write(chain.Encode(nil, mode, format.NewPayload(200, 0)))
	g.Must(err)
}

func TestStatusExplainsAFailover(t *testing.T) {
	g := newGroup(t, 1)
	g.begin(1).Do(insert(1, 1))
	crash := func() {
		g.Must(syscall.Kill(g.serverPID(1), syscall.SIGKILL))
		g.awaitFailure("")
		g.promote(1).Want("SELECT n FROM t", "1")
	}
	crash()
	g.awaitWarning("it stepped down as primary")
	if later := g.DBs[1].failureWarning(time.Now().Add(failureShown)); later != "" {
		t.Errorf("the warning stays: %s", later)
	}
	g.connect().Do("CREATE TABLE u (n INT)")
	g.appendUnknownRecord()
	g.awaitFailure("later AionDB")
	g.restart()
	crash()
	g.awaitWarning("upgrade aiondb-ha")
}

func TestLongCatalogLogIsReportedEarly(t *testing.T) {
	g := newGroup(t, 1)
	g.begin(1)
	size := g.DBs[1].mirror.Summary().LogBytes[format.Catalog]
	for limit, want := range map[int64]bool{15 * size: true, 30 * size: false} {
		g.tune = func(c *Config) { c.maxLogBytes = limit }
		g.restart()
		if g.DBs[1].inspect(); strings.Contains(g.warnings(), "aiondb-ha release") != want {
			t.Errorf("%d of %d bytes: %q", size, limit, g.warnings())
		}
	}
}
