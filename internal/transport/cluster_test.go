package transport

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
)

func TestClustersAreComparedOnEveryConnection(t *testing.T) {
	id := identity(t, "a")
	from, to := open(t, id, nil), open(t, id, nil)
	addr := to.Addr().String()
	from.SetCluster("aa")
	to.Stream(ALPNWAL)
	early, err := from.DialNode(t.Context(), 2, []string{addr}, ALPNWAL)
	if err != nil {
		t.Fatalf("a node without a cluster refuses: %v", err)
	}
	defer early.Close()
	eventually(t, "the node knows that a cluster calls it", to.Expected)
	to.SetCluster("bb")
	if n, _ := io.Copy(io.Discard, early); n != 0 { // it returns because the connection is closed
		t.Errorf("%d bytes from another cluster", n)
	}
	for _, proto := range []string{ALPNRaft, ALPNMessage, ALPNGossip, ALPNWAL} {
		to.Stream(proto)
		for cluster, refused := range map[string]bool{"aa": true, "bb": false, "": false} {
			from.SetCluster(cluster)
			conn, err := from.Dial(t.Context(), addr, proto)
			other, named := errors.AsType[*OtherClusterError](err)
			if (err != nil) != refused || refused && (!named || other.OtherCluster() != "bb") {
				t.Errorf("%s from cluster %q: %v", proto, cluster, err)
			}
			if err == nil {
				_ = conn.Close()
			}
		}
	}
}

func FuzzClusterOf(f *testing.F) {
	f.Add(ALPNRaft + ",cluster/00ff")
	f.Add("cluster/\x1b[2J")
	f.Fuzz(func(t *testing.T, protos string) {
		asked := strings.Split(protos, ",")
		if id := clusterOf(asked); id != "" && (!slices.Contains(asked, clusterPrefix+id) || len(id) > maxClusterLen ||
			strings.Trim(id, "0123456789abcdefABCDEF") != "") {
			t.Errorf("the cluster is %q", id)
		}
	})
}
