package transport

import (
	"context"

	"github.com/aiondb/aiondb-ha/protocol"
)

// TrySmall knocks at a node. No packet of that has 576 bytes, which every path carries.
func (s *Messenger) TrySmall(ctx context.Context, to protocol.NodeID) error {
	return s.try(ctx, to, alpnKnock)
}

// TryLarge takes a whole handshake with a node. Its keys fill more than a packet of 1,500 bytes in each direction. The
// port answers both attempts by itself, also while the node starts.
func (s *Messenger) TryLarge(ctx context.Context, to protocol.NodeID) error {
	return s.try(ctx, to, ALPNProbe)
}

func (s *Messenger) try(ctx context.Context, to protocol.NodeID, proto string) error {
	conn, err := s.mux.DialNode(ctx, to, s.lookup(to), proto)
	if err == nil {
		_ = conn.Close()
	}
	return err
}
