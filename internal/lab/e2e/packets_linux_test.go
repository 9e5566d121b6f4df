package e2e

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/internal/lab/network/networktest"
)

// A link that drops large packets is named: one that keeps a cluster from beginning, and one that drops only full
// packets in one direction, in a running cluster.
func TestStatusNamesALinkThatDropsLargePackets(t *testing.T) {
	if testing.Short() {
		t.Skip("waits for handshakes that hang")
	}
	networktest.Run(t, localcluster.DefaultNodes, func(net *network.Network) {
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		must(net.SetLink(1, 2, layout.Link{MTU: 576}))
		must(net.SetLink(2, 1, layout.Link{MTU: 576}))
		must(net.SetLink(3, 2, layout.Apart(time.Millisecond)))
		c := newClusterWith(t, localcluster.Config{Host: net.Host, Around: net.Around})
		must(c.StartAll())
		// expect waits until all nodes warn of that link, or of none, and blame nothing else.
		expect := func(link string) {
			t.Helper()
			must(c.Wait(within(t, 2*time.Minute), "only a warning of "+link, func(all []localcluster.Status) bool {
				return len(all) == localcluster.DefaultNodes && !slices.ContainsFunc(all, func(s localcluster.Status) bool {
					text := strings.Join(s.Warnings, "\n")
					return strings.Contains(text, link+" drops large packets") != (link != "") ||
						strings.Contains(text, "firewalls") || strings.Contains(text, "does not answer")
				})
			}))
		}
		expect("between node 1 and node 2")
		must(net.SetLink(1, 2, layout.Link{MTU: 1500}))
		must(net.SetLink(2, 1, layout.Link{MTU: 1500}))
		_, err := c.WaitPrimary(within(t, 2*time.Minute), 0)
		must(err)
		expect("")
		must(net.SetLink(3, 2, layout.Link{MTU: 1492}))
		expect("between node 2 and node 3")
	})
}
