package replog

import "testing"

func TestAlertReachesThePrimary(t *testing.T) {
	g, alerts := newGroup(t, 2), make(chan struct{}, 2)
	g.tune = func(c *Config) { c.Alerted = func() { alerts <- struct{}{} } }
	g.start(1, 2)
	g.promote(1, 1)
	g.follow(1, 1, 2)
	if g.must(g.dbs[2].Alert(g.ctx())); g.dbs[1].Alert(g.ctx()) == nil {
		t.Error("a primary has alerted somebody")
	}
	<-alerts
	g.put(1, "k", "v")
}
