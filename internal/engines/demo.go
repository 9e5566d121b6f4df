package engines

import (
	"context"
	"errors"
	"io/fs"

	"github.com/aiondb/aiondb-ha/internal/clock"
	"github.com/aiondb/aiondb-ha/internal/demodb"
	"github.com/aiondb/aiondb-ha/internal/oldwal"
	"github.com/aiondb/aiondb-ha/internal/settings"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Demo is the small key-value store inside the node.
var Demo = Engine{
	Name: settings.EngineDemo, Dir: "wal",
	Installed: func() error { return nil }, Open: openDemo, End: demoEnd,
}

func openDemo(ctx context.Context, n Node, dir string) (_ Opened, err error) {
	port, err := Listen(ctx, "data", "data-addr", n.Settings.DataAddr)
	if err != nil {
		return Opened{}, err
	}
	defer func() {
		if err != nil {
			port.Close()
		}
	}()
	n.Config.DatabaseAddr = n.Settings.AdvertiseData(port.Addr())
	prepared, err := n.Prepare(ctx, n.Config)
	if err != nil {
		return Opened{}, err
	}
	if err := oldwal.Migrate(dir, n.Config.Logger.Named("wal")); err != nil {
		return Opened{}, err
	}
	streams, err := prepared.DataListener(port)
	if err != nil {
		return Opened{}, err
	}
	db, err := demodb.Open(demodb.Config{
		Dir:      dir,
		NodeID:   n.Config.NodeID,
		Listener: streams,
		Dial:     prepared.DialData,
		Logger:   n.Config.Logger.Named("wal"),
		Clock:    clock.Boot,
	})
	if err != nil {
		return Opened{}, err
	}
	return Opened{DB: db, Addr: port.Addr().String(), Handler: db.Handler()}, nil
}

func demoEnd(ctx context.Context, dir string) (protocol.Position, error) {
	if end, err := oldwal.End(dir); !errors.Is(err, fs.ErrNotExist) {
		return end, err
	}
	return demodb.End(ctx, dir)
}
