package election

// LeaderElection is an earlier name.
//
// Deprecated: Use [Ballot].
type LeaderElection = Ballot
