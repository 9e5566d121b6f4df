package gossip

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/protocol"
)

// MaxReportLen bounds the result of Config.Report, so that it fits one packet.
const MaxReportLen = 1200

// A report travels as a user message of memberlist, which earlier versions ignore:
//
//	reportTag u8 | node ID u64 LE | report
const (
	reportTag       = 1
	reportHeaderLen = 9
)

// reportsPerRepeat is at which of its looks a node repeats a report that has not changed.
const reportsPerRepeat = 3

// spreadReports looks at the report of this node at every second probe. It sends a new one to all that are alive at
// once, and repeats it for those that have lost it.
func (g *Gossip) spreadReports() {
	var last []byte
	for looks := 0; ; looks++ {
		select {
		case <-g.ctx.Done():
			return
		case <-time.After(pace.Next(g.config.Local, 2*g.config.Interval)):
		}
		if g.outOfReach() { // keep may sleep for seconds
			g.wake()
		}
		if !g.begin() {
			return
		}
		if report := g.config.Report(); looks%reportsPerRepeat == 0 || !bytes.Equal(report, last) {
			last = append(last[:0], report...)
			g.sendReport(report)
		}
		g.running.Done()
	}
}

func (g *Gossip) sendReport(report []byte) {
	if len(report) > MaxReportLen {
		g.logger.Error("the report of this node is too long to send", "bytes", len(report), "limit", MaxReportLen)
		return
	}
	message := append(binary.LittleEndian.AppendUint64([]byte{reportTag}, uint64(g.config.Local)), report...)
	for endpoint := range g.view.endpoints() {
		to, err := netip.ParseAddrPort(endpoint)
		if err == nil {
			err = g.list.Load().SendBestEffort(&memberlist.Node{Addr: to.Addr().AsSlice(), Port: to.Port()}, message)
		}
		if err != nil {
			g.logger.Trace("cannot send the report of this node", "addr", endpoint, "error", err)
		}
	}
}

// NotifyMsg records the report of a known node.
func (d *delegate) NotifyMsg(message []byte) {
	if len(message) < reportHeaderLen || len(message) > reportHeaderLen+MaxReportLen || message[0] != reportTag {
		return
	}
	d.g.view.update(protocol.NodeID(binary.LittleEndian.Uint64(message[1:])), false, func(m *entry) {
		m.Report, m.Reported = string(message[reportHeaderLen:]), time.Now()
	})
}
