package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// discardCommand describes `node discard`.
func discardCommand() *cobra.Command {
	return &cobra.Command{
		Use: "discard ID", Short: "let a node give up data that is not the cluster's",
		Long: "A node keeps another database, a fork, or writes that a recovery has left out, and follows no primary.\n" +
			"aiondb-ha status says so. Save what you need of that data first. After this command the node copies\n" +
			"the data of the primary. The command is refused for any other node.",
		Example: "aiondb-ha node discard 2",
	}
}

func runNodeDiscard(a *app, in *input) error {
	id, err := protocol.ParseNodeID(in.args[0])
	if err != nil {
		return misused("%v", err)
	}
	c, err := a.client(in)
	if err != nil {
		return err
	}
	if err := c.DiscardData(a.ctx, id, "`aiondb-ha node discard`"); err != nil {
		return err
	}
	if in.json {
		return a.object(map[string]protocol.NodeID{"discarded": id})
	}
	_, err = fmt.Fprintf(a.stdout, "node %s gives its data up, and copies that of the primary: see aiondb-ha status\n", id)
	return err
}

// announceLoss prints what a permit may lose. An older node does not say.
func announceLoss(a *app, in *input, p *api.Permit) {
	if !in.json && p != nil && !p.Expires.IsZero() {
		fmt.Fprintf(a.stdout, "acknowledged writes after %s may be lost\n", describePosition(&p.Position))
	}
}
