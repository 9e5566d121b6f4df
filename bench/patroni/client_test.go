//go:build linux

package main

import (
	"testing"
	"time"
)

func TestClientRecord(t *testing.T) {
	ms := time.UnixMilli
	fault := ms(1995)
	c := &client{acks: []ack{{"a", ms(0), ms(1990)}, {"b", ms(0), ms(2000)}}}
	if c.steady(fault, 0) == nil {
		t.Error("a late answer of the old primary counts as a recovery")
	}
	c.acks = append(c.acks, ack{"c", ms(2300), ms(2400)}, ack{"d", ms(2300), ms(2500)})
	if c.steady(fault, 200*time.Millisecond) != nil || c.steady(fault, time.Second) == nil {
		t.Error("the new connection has not lasted for 200 ms")
	}
	if got := c.pause(); got != 400*time.Millisecond {
		t.Errorf("pause = %v, want 400ms", got)
	}
	if got := c.lost([][]string{{"a"}, {"c"}, {"d"}, {"unacknowledged"}}); got != 1 {
		t.Errorf("lost = %d, want 1", got)
	}
}

func TestTally(t *testing.T) {
	ms := time.UnixMilli
	c := &client{acks: []ack{{"a", ms(0), ms(990)}, {"d", ms(1200), ms(1290)}}, failures: []failure{
		{at: ms(0)}, {id: "b", at: ms(1010)}, {at: ms(1030)}, {at: ms(1050)}, {at: ms(1070)}, {id: "c", at: ms(1100)}}}
	var got tally
	got.add(c, ms(1000), [][]string{{"a"}, {"b"}, {"d"}})
	if want := (tally{connects: 3, writes: 2, stored: 1, pause: 300 * time.Millisecond}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	if c.wroteAfter(ms(1280)) != nil || c.wroteAfter(ms(1300)) == nil {
		t.Error("the last commit was at 1,290 ms")
	}
}
