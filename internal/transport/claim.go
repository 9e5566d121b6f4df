package transport

import "slices"

// noteClaim remembers a client of another cluster that wants to reach the Raft of this node. Raft calls only the
// members of its configuration. Other protocols also go to every address in the settings.
func (m *Mux) noteClaim(asked []string) {
	if slices.Contains(asked, ALPNRaft) {
		m.claimant.Store(clusterOf(asked))
	}
}

// Claimant returns another cluster that has called this node as one of its members since the last call of Claimant,
// "" if none has.
func (m *Mux) Claimant() string {
	cluster, _ := m.claimant.Swap("").(string)
	return cluster
}
