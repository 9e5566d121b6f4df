package replica

import "github.com/aiondb/aiondb-ha/internal/plan/ops"

// NoteRestart records the step of an ordered restart, and what that waits for.
func (f *Follower) NoteRestart(step, waiting string) {
	f.restart.Set(ops.Progress{Operation: ops.Operation{Kind: ops.ServerRestart, Node: f.Server.Node}, Step: step,
		Waiting: waiting})
}

// Progress describes the ordered copy if there is one, and the restart if one is under way.
func (f *Follower) Progress(restarting bool) (all []ops.Progress) {
	if restarting {
		all = append(all, f.restart.Look())
	}
	if now := f.Role.Look(); now.Target.Named() && now.Recopy == now.Target.Epoch() {
		p := ops.Progress{Operation: ops.Operation{Kind: ops.Recopy, Node: f.Server.Node}, Step: "preparing"}
		if why := f.copyWaits.Look(); why != nil {
			p.Step, p.Waiting = ops.Queued, why.Error()
		}
		all = append(all, p)
	}
	return all
}
