package daemon

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/findings"
	"github.com/aiondb/aiondb-ha/internal/pace"
	"github.com/aiondb/aiondb-ha/internal/priority"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// roleCommandTimeout is how long the role command may run before it is killed.
	roleCommandTimeout = 10 * time.Second
	// roleOutputMax bounds the output of a failed role command in the status, in bytes. The log has all.
	roleOutputMax = 200
	// roleStopped is what the role command gets when the node has ended.
	roleStopped = "stopped"
)

// roleCommand is a program that changes what follows the primary outside of the cluster, such as a
// DNS entry. "" means none.
type roleCommand string

// follow runs the command for the role of the node, for each role that follows, and at the end of the
// node. Roles that last shorter than a run of the command are left out. wait returns when all has
// been done.
func (c roleCommand) follow(node *ha.Node, log hclog.Logger) (wait func()) {
	if c == "" {
		return func() {}
	}
	done := make(chan struct{})
	events := node.Events(context.Background()) // until the node is closed
	go func() {
		defer close(done)
		if priority.Raised() { // never in the C library, where a lock would start a thread that takes the host's signals
			priority.LockOrdinaryThread()
		}
		look := time.NewTicker(pace.PollSlow) // not every change of the role is an event
		defer look.Stop()
		var last protocol.NodeRole
		for open := true; open; {
			if status := node.Status(); status.Role != last {
				last = status.Role
				node.SetFindings(ha.Finding{Code: findings.RoleCommandFailed, Text: c.run(last.String(), status.Epoch, log)})
			}
			select {
			case _, open = <-events:
			case <-look.C:
			}
		}
		c.run(roleStopped, node.Status().Epoch, log)
	}()
	return func() { <-done }
}

// run runs the command and returns a warning if it has failed.
func (c roleCommand) run(role string, epoch protocol.Epoch, log hclog.Logger) (warning string) {
	ctx, cancel := context.WithTimeout(context.Background(), roleCommandTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, string(c), role, strconv.FormatUint(uint64(epoch), 10))
	cmd.WaitDelay = 2 * pace.PatienceBrief // for processes that it has left behind
	out, err := RunCommand(ctx, cmd)
	if ctx.Err() != nil {
		err = ctx.Err()
	}
	said := strings.TrimSpace(string(out))
	if err != nil {
		log.Error("the role command failed", "command", string(c), "role", role, "error", err, "output", said)
		last := said[strings.LastIndexByte(said, '\n')+1:]
		return fmt.Sprintf("the role command failed for the role %s: %v: %s", role, err, last[:min(len(last), roleOutputMax)])
	}
	log.Info("ran the role command", "command", string(c), "role", role, "output", said)
	return ""
}
