package failover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/health"
	"github.com/aiondb/aiondb-ha/internal/plan/succession"
	"github.com/aiondb/aiondb-ha/protocol"
)

// surveyor fills the table of the nodes, and asks the planner who leads next. It is safe for concurrent use.
type surveyor struct {
	cfg   *DriverConfig
	times *pacer
	board *board

	mu      sync.Mutex // also held during a step of the machine, which shares the planner's memory
	planner succession.Planner
}

// describer is a Readiness that knows more of the nodes, such as which of them hear each other.
type describer interface{ Describe(*succession.Table) }

// tableUser is a Readiness that reads the table too.
type tableUser interface {
	// UseTable receives the function that builds the whole table. It may be called once Raft runs.
	UseTable(func() succession.Table)
}

// alwaysReady is the Readiness of a driver that was given none.
type alwaysReady struct{}

func (alwaysReady) Obstacle(protocol.NodeID) string                { return "" }
func (alwaysReady) Refresh(context.Context, protocol.NodeID) error { return nil }

// plan runs f while nothing else uses the planner. f must not block.
func (s *surveyor) plan(f func(*succession.Planner)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f(&s.planner)
}

// table returns what is known of the nodes without a message.
func (s *surveyor) table() succession.Table {
	status, rules, local := s.board.read(), s.cfg.rules(), s.cfg.Local
	t := succession.Table{Now: time.Now(), Local: local, Voters: s.cfg.Raft.Voters(), Primary: status.Primary,
		Nodes: map[protocol.NodeID]succession.Node{}, Epoch: status.Epoch, Paused: rules.Paused,
		Promoting: status.State == machine.PromotionPending, Leased: s.cfg.Guard.Check(status.Epoch) == nil,
		BallotTimeout: s.times.Load().BallotTimeout, MaxLag: s.cfg.MaxFailoverLag}
	t.Quorum = rules.WriteQuorum(local, t.Voters)
	c := s.cfg.condition()
	if t.Better = c.Better; c.CannotCommit {
		t.CannotCommit = c.Fault
	}
	if err := s.board.lastRead.Load().err; errors.Is(err, ErrStarting) {
		t.Recovery = err.Error()
	}
	var alive []protocol.NodeID
	if s.cfg.Health != nil {
		alive = s.cfg.Health.Reachable()
		t.Freshest, _ = s.cfg.Health.BestReplica()
		last := s.cfg.Health.Primary()
		if t.Last = (protocol.Position{Timeline: last.Epoch, LSN: last.LSN}); last.Kind == health.Healthy {
			t.Claimant = last.Node
		}
	}
	if t.Primary == local {
		t.Last = status.Position
	}
	for _, id := range t.Voters {
		n := succession.Node{Witness: slices.Contains(rules.Witnesses, id), Lacks: rules.WriteSet.Lacks(id),
			Maintenance: slices.Contains(rules.Maintenance, id), Complete: slices.Contains(rules.WriteSet.Complete, id),
			Alive: slices.Contains(alive, id)}
		if id == local {
			n.Alive, n.Answered, n.Position = true, true, status.Position
		} else {
			n.Obstacle = s.cfg.Readiness.Obstacle(id)
		}
		t.Nodes[id] = n
	}
	if reports, knows := s.cfg.Readiness.(describer); knows {
		reports.Describe(&t)
	}
	return t
}

// survey asks other nodes for their positions and their readiness, and returns the table with their answers.
func (s *surveyor) survey(ctx context.Context, nodes []protocol.NodeID) succession.Table {
	ctx, cancel := context.WithTimeout(ctx, s.times.far().BallotTimeout)
	defer cancel()
	answers := make([]struct {
		position           protocol.Position
		silent, unreported error
	}, len(nodes))
	var asked sync.WaitGroup
	for i, id := range nodes {
		asked.Go(func() { // in turn, because a second call at once needs a new connection, which a firewall may refuse
			answers[i].position, answers[i].silent = s.positionOf(ctx, id)
			answers[i].unreported = s.cfg.Readiness.Refresh(ctx, id)
		})
	}
	asked.Wait()
	t := s.table()
	t.Surveyed = true
	for i, a := range answers {
		n := t.Nodes[nodes[i]]
		switch n.Answered, n.Position = a.silent == nil, a.position; {
		case errors.Is(a.silent, context.DeadlineExceeded): // its text would say that the request may have been executed
			n.Silence = "does not answer in time"
		case a.silent != nil && a.unreported == nil && n.Obstacle != "":
			n.Silence = "tells no position: " + n.Obstacle
		case a.silent != nil:
			n.Silence = "does not answer: " + a.silent.Error()
		case a.unreported != nil:
			n.Obstacle = "it has not reported its readiness"
		}
		t.Nodes[nodes[i]] = n
	}
	return t
}

// positionOf asks another node for the position of its database.
func (s *surveyor) positionOf(ctx context.Context, id protocol.NodeID) (protocol.Position, error) {
	ctx, cancel := context.WithTimeout(ctx, s.times.far().BallotTimeout)
	defer cancel()
	reply, err := s.cfg.Peers.Call(ctx, id, s.board.heartbeat())
	if err != nil {
		return protocol.Position{}, err
	}
	ack, is := reply.(protocol.HeartbeatAck)
	if !is || ack.NodeID != id {
		return protocol.Position{}, fmt.Errorf("node %d answered a heartbeat with %T", id, reply)
	}
	return protocol.Position{Timeline: ack.Epoch, LSN: ack.WALLSN}, nil
}

// next returns what this node does about its primacy or its promotion.
func (s *surveyor) next(ctx context.Context) (step succession.Step, epoch protocol.Epoch) {
	for t := s.table(); ; t = s.survey(ctx, s.cfg.otherVoters()) {
		if s.plan(func(p *succession.Planner) { step = p.Next(t) }); step.Do != succession.Survey {
			return step, t.Epoch
		}
	}
}

// target returns the target of a switchover to a node or to NoNode, after asking it. If none is ready, the error is
// a noSuccessorError, and best is the best one that answers.
func (s *surveyor) target(ctx context.Context, to protocol.NodeID) (best protocol.NodeID, err error) {
	targets, err := s.table().Targets(to)
	if err != nil {
		return protocol.NoNode, err
	}
	t, causes := s.survey(ctx, targets), ""
	if s.plan(func(p *succession.Planner) { best, causes = p.Target(t, targets) }); causes != "" {
		return best, cmp.Or[error](canceled(ctx), noSuccessorError{causes, best != protocol.NoNode})
	}
	return best, nil
}

// surveysPerBallot divides the ballot timeout into the time that a failover may spend on finding a ready node. The two
// questions of a survey get surveyTrips round trips besides.
const surveysPerBallot, surveyTrips = 4, 3

// weigh adds to in what the planner says of the other voters. It sends no message for that, unless this node is not
// ready or lacks a replication slot, and knows of a better one.
func (s *surveyor) weigh(ctx context.Context, in *machine.Prepared) {
	t := s.table()
	in.Voters, in.Reachable = t.Voters, t.Alive()
	in.Lag, in.Successor = t.Lag(in.Position)
	s.plan(func(p *succession.Planner) { in.Unelectable = p.Withheld(t) })
	if in.Previous == protocol.NoNode {
		s.plan(func(p *succession.Planner) { in.Sooner, in.Obstacle = p.Founder(t) })
	}
	if in.Previous == protocol.NoNode || in.Previous == t.Local {
		return // a new cluster has no ready node, and a primary that only begins a new epoch stays
	}
	ctx, cancel := context.WithTimeout(ctx, t.BallotTimeout/surveysPerBallot+surveyTrips*s.times.far().trip)
	defer cancel()
	if in.Obstacle = s.cfg.Readiness.Obstacle(t.Local); in.Obstacle != "" {
		if rivals := t.Rivals(in.Previous); len(rivals) > 0 {
			t = s.survey(ctx, rivals)
			s.plan(func(p *succession.Planner) { in.Sooner = p.Sooner(t) })
		}
		return
	}
	in.Unready = t.Unready(in.Previous)
	if rivals := t.KeeperRivals(in.Previous); len(rivals) > 0 {
		t, in.Obstacle = s.survey(ctx, rivals), "it lacks a replication slot"
		s.plan(func(p *succession.Planner) { in.Sooner = p.Keeper(t, in.Previous) })
	}
}

// catchingUp is the error of a transfer whose target is being sent a snapshot.
type catchingUp interface {
	error
	CatchesUp()
}

// offer transfers leadership to a node, or to the planner's choice for NoNode. No error proves nothing: a node that
// opens no connections deposes this one with its new term, and never wins the election.
func (s *surveyor) offer(ctx context.Context, to protocol.NodeID) (err error) {
	var way succession.Transfer
	t := s.table()
	if s.plan(func(p *succession.Planner) { way, err = p.Offer(t, to) }); err != nil {
		return err
	}
	if !way.Patient {
		ctx, cancel := context.WithTimeout(ctx, s.times.far().StepDownTimeout)
		defer cancel()
		return s.cfg.Raft.Transfer(ctx, way.To)
	}
	for {
		err := s.cfg.Raft.Transfer(ctx, way.To)
		if _, lags := errors.AsType[catchingUp](err); !lags || ctx.Err() != nil {
			return err
		}
	}
}

// noSuccessorError says why no target of a switchover is ready. If none answers, it also matches ErrNoQuorum, which
// callers test for, although the primary may have its quorum.
type noSuccessorError struct {
	causes   string
	answered bool
}

func (e noSuccessorError) Error() string { return ErrNoSuccessor.Error() + e.causes }

func (e noSuccessorError) Is(target error) bool {
	return target == ErrNoSuccessor || target == ErrNoQuorum && !e.answered
}
