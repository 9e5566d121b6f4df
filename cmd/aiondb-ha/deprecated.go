package main

import (
	"fmt"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/term"
	"github.com/aiondb/aiondb-ha/protocol"
)

// runNodeRegister runs `node add ID ADDRESS`, which registers a database and changes no voter.
func runNodeRegister(a *app, in *input) error {
	id, err := protocol.ParseNodeID(in.args[0])
	if err != nil {
		return misused("%v", err)
	}
	return a.write(in, "register node "+id.String(),
		fmt.Sprintf("node %s is registered at %s", id, term.Safe(in.args[1])),
		func(c *api.Client) (api.Result, error) { return c.AddNode(a.ctx, id, in.args[1]) })
}
