package disk

import "github.com/aiondb/aiondb-ha/logstore"

// Raft stores a vote in up to three writes: its term, the term of the vote, and the candidate. An election waits
// for those of the candidate and then for those of a voter. With a logstore.VoteStore, there are fewer:
//
//	               CurrentTerm       LastVoteTerm   LastVoteCand
//	a candidate    the whole vote    nothing        nothing
//	other voters   the term          nothing        the whole vote
//
// A candidate votes for itself next, and a vote for itself binds nobody else, so it may be stored early. The term of a
// vote means nothing without its candidate, so it may be stored with it.

// SetUint64 implements raft.StableStore.
func (d *Disk) SetUint64(key []byte, value uint64) error {
	if votes, can := d.Store.(logstore.VoteStore); can {
		switch string(key) {
		case logstore.KeyCurrentTerm:
			if candidate, is := d.raft.OwnVote(value); is {
				return votes.SetVote(value, candidate)
			}
		case logstore.KeyLastVoteTerm:
			d.voteTerm = value
			return nil
		}
	}
	return d.Store.SetUint64(key, value)
}

// Set implements raft.StableStore.
func (d *Disk) Set(key, value []byte) error {
	if votes, can := d.Store.(logstore.VoteStore); can && string(key) == logstore.KeyLastVoteCand {
		return votes.SetVote(d.voteTerm, value)
	}
	return d.Store.Set(key, value)
}
