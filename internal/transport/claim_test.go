package transport

import "testing"

// Only a call of Raft shows that another cluster counts this node as a member.
func TestClaimOfAnotherCluster(t *testing.T) {
	id := identity(t, "a")
	from, to := open(t, id, nil), open(t, id, nil)
	to.SetCluster("bb")
	for _, c := range []struct{ cluster, proto, want string }{
		{"aa", ALPNMessage, ""}, {"aa", ALPNGossip, ""}, {"aa", ALPNRaft, "aa"}, {"bb", ALPNRaft, ""}, {"", ALPNRaft, ""},
	} {
		to.Stream(c.proto)
		from.SetCluster(c.cluster)
		if conn, err := from.DialNode(t.Context(), 2, []string{to.Addr().String()}, c.proto); err == nil {
			_ = conn.Close()
		}
		if got := to.Claimant(); got != c.want {
			t.Errorf("after a call of %s from cluster %q, the claimant is %q, want %q", c.proto, c.cluster, got, c.want)
		}
	}
}
