package election_test

import (
	"fmt"
	"time"

	"github.com/aiondb/aiondb-ha/election"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Node 3 has died, and Raft has elected node 1. But node 2 has more of the database's log, so only node 2 can win.
func Example() {
	positions := map[protocol.NodeID]protocol.Position{1: {Timeline: 4, LSN: 900}, 2: {Timeline: 4, LSN: 950}}
	stand := func(candidate, other protocol.NodeID, epoch protocol.Epoch) election.Outcome {
		ballot := election.New(election.Config{Local: candidate, Voters: []protocol.NodeID{1, 2, 3}, Epoch: epoch,
			Position: positions[candidate], Timeout: time.Minute}, time.Now())
		request := protocol.BallotRequest{Epoch: epoch, CandidateID: candidate, Position: positions[candidate]}

		// The other node stores its promise, fences its database, and only then reads its position.
		voter := election.Voter{ID: other, Floor: epoch, PromisedTo: candidate, Position: positions[other]}
		ballot.Answer(time.Now(), voter.Decide(request))
		return ballot.Outcome()
	}
	first := stand(1, 2, 5)
	fmt.Println("node 1:", first.Result, "to node", first.Best)
	second := stand(2, 1, 6)
	fmt.Println("node 2:", second.Result, "with", second.Granted)
	// Output:
	// node 1: lost to node 2
	// node 2: won with [1 2]
}
