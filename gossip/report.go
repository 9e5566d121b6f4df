package gossip

import (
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

// spreadReports sends the report of this node to all that are alive, at every second probe. The next
// report replaces one that was lost.
func (g *Gossip) spreadReports() {
	for {
		select {
		case <-g.ctx.Done():
			return
		case <-time.After(pace.Next(g.config.Local, 2*g.config.Interval)):
			g.sendReport()
		}
	}
}

func (g *Gossip) sendReport() {
	if !g.begin() {
		return
	}
	defer g.running.Done()
	report := g.config.Report()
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
