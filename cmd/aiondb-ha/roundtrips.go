package main

import (
	"fmt"
	"slices"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/term"
)

// showRoundTrips prints the round trips between all pairs of nodes, if any is measured.
func (a *app) showRoundTrips(nodes []api.NodeInfo) error {
	if !slices.ContainsFunc(nodes, func(n api.NodeInfo) bool { return n.RoundTrips != nil }) {
		return nil
	}
	head, numbers := []string{"ROUND TRIP"}, []int{}
	for i, n := range nodes {
		head, numbers = append(head, "TO "+n.NodeID.String()), append(numbers, i+1)
	}
	tab := term.NewTable(head...).Right(numbers...)
	for _, from := range nodes {
		row := []string{"from " + from.NodeID.String()}
		for _, to := range nodes {
			switch {
			case from.NodeID == to.NodeID:
				row = append(row, "-")
			case from.RoundTrips != nil && (*from.RoundTrips)[to.NodeID] > 0:
				row = append(row, micros((*from.RoundTrips)[to.NodeID]))
			default:
				row = append(row, "?")
			}
		}
		tab.Row(row...)
	}
	if _, err := fmt.Fprintln(a.stdout); err != nil {
		return err
	}
	return tab.Write(a.stdout, a.style())
}
