package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/pgwire"
)

const (
	// directTimeout limits how long a fault waits until all replicas stream directly.
	directTimeout = 8 * time.Second
	// moveSpan is the time after the cause of a move within which the fault comes. The replicas move within it.
	moveSpan = 2500 * time.Millisecond

	waySetting = api.DatabaseSettings + "aiondb_ha.stream"
)

// prepareStreams chooses the ways of the WAL that the fault of a step meets. Without it, most would meet the relay,
// where each epoch begins. Of ten faults, three come at once, four meet direct streams, and three meet moves.
func (r *run) prepareStreams(ctx context.Context, s Step) {
	if !r.drawsForPostgres() {
		return
	}
	defer r.damageRelays(s)
	random := drawing(r.cfg.Seed, "streams", s.N)
	kind := random.IntN(10)
	if kind < 3 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, r.scaled(directTimeout+moveSpan))
	defer cancel()
	if err := r.awaitDirect(ctx); err != nil {
		r.note("not all replicas stream directly: %v", err)
	} else if kind >= 7 {
		r.damageRelays(s)
		r.causeMoves(ctx, random)
	}
}

// damageEvery is the number of steps from one damage to the relays to the next.
const damageEvery = 3

// damageRelays removes or changes what the relay of each node has in its directory, as a cleaner of old files or an
// operator might.
func (r *run) damageRelays(s Step) {
	if s.N%damageEvery != 1 {
		return
	}
	random := drawing(r.cfg.Seed, "relays", s.N)
	for _, n := range r.cluster.DataNodes() {
		dir := filepath.Join(n.PostgresDir(), "r")
		socket, service := pgwire.SocketPath(dir, 1), filepath.Join(dir, "service")
		damages := []func() error{
			func() error { return os.Remove(socket) },
			func() error { return errors.Join(os.Remove(socket), os.WriteFile(socket, nil, 0o600)) },
			func() error { return os.Truncate(service, 0) },
			func() error { return os.Chmod(dir, 0) },
			func() error { return os.RemoveAll(dir) },
		}
		if damages[random.IntN(len(damages))]() == nil { // a witness has no relay, and a node may be repairing it
			r.verdict.DamagedRelays++
		}
	}
}

// awaitDirect undoes what earlier steps have done to the direct streams, and waits for them.
func (r *run) awaitDirect(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, r.scaled(directTimeout))
	defer cancel()
	primary, err := r.primary(ctx)
	if err != nil {
		return err
	}
	node := r.cluster.Node(primary.NodeID)
	line, err := os.ReadFile(filepath.Join(node.PostgresDir(), "password"))
	if err != nil {
		return err
	}
	_, password, _ := strings.Cut(strings.TrimSpace(string(line)), ":aiondb_ha:")
	if password, err = pgwire.Quote(password); err != nil {
		return err
	}
	_, err = r.cluster.API(node.ID).DeleteSetting(ctx, waySetting)
	if err = errors.Join(err, execute(ctx, node, "ALTER ROLE aiondb_ha LOGIN PASSWORD "+password)); err != nil {
		return err
	}
	var last []api.Stream
	if err := r.cluster.Wait(ctx, "direct streams", func(all []localcluster.Status) bool {
		last = nil
		for _, s := range all {
			if c := s.Condition; c != nil && s.Primary != s.NodeID && c.Stream != "direct" {
				last = append(last, api.Stream{NodeID: s.NodeID, Way: c.Stream, Reason: c.StreamReason})
			}
		}
		return last == nil
	}); err != nil {
		return fmt.Errorf("%+v", last)
	}
	return nil
}

// causeMoves sends the replicas to the relay by the setting, or ends their senders, after which they move twice.
func (r *run) causeMoves(ctx context.Context, random *rand.Rand) {
	var err error
	if random.IntN(3) == 0 {
		_, err = r.cluster.API(r.cluster.DataNodes()[0].ID).SetSetting(ctx, waySetting, "relay")
	} else {
		for _, n := range r.cluster.DataNodes() {
			err = errors.Join(err, execute(ctx, n, "SELECT pg_terminate_backend(pid) FROM pg_stat_replication "+
				"WHERE application_name LIKE 'aiondb_ha_node%'"))
		}
	}
	if err != nil {
		r.note("the moves of the streams are incomplete: %v", err)
		return
	}
	r.verdict.FaultsInMoves++
	hold(ctx, time.Duration(random.Int64N(int64(moveSpan))))
}

// countDirect notes whether the next fault meets a direct stream.
func (r *run) countDirect(ctx context.Context) {
	if !r.drawsForPostgres() {
		return
	}
	if slices.ContainsFunc(r.cluster.DataNodes(), func(n localcluster.Node) bool {
		s, err := r.cluster.Status(ctx, n.ID)
		return err == nil && s.Condition != nil && s.Condition.Stream == "direct"
	}) {
		r.verdict.FaultsOnDirectStreams++
	}
}
