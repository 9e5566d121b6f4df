package gossip

import "github.com/hashicorp/memberlist"

// shutDown ends a transport that memberlist no longer reads, and discards what arrives meanwhile. The Shutdown of
// memberlist.NetTransport waits until its last packet and connection have been taken.
func shutDown(t memberlist.Transport) error {
	packets, streams, done := t.PacketCh(), t.StreamCh(), make(chan error, 1)
	go func() { done <- t.Shutdown() }()
	for {
		select {
		case err := <-done:
			return err
		case _, open := <-packets:
			if !open {
				packets = nil
			}
		case conn, open := <-streams:
			if open {
				conn.Close()
			} else {
				streams = nil
			}
		}
	}
}
