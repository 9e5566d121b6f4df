package httpapi

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"unicode/utf8"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fsm"
	"github.com/aiondb/aiondb-ha/fsm/command"
	"github.com/aiondb/aiondb-ha/protocol"
)

// stateRoutes declares the routes of the replicated state other than keys.
func (s *service) stateRoutes() []route {
	return []route{
		{pattern: "PUT /v1/config/{name}", id: "putSetting", need: ScopeAdmin, local: anyUserButDatabase,
			params:  "dry_run",
			summary: "Set a replicated setting to the body", example: "sunday",
			handler: answers(s.configPut).withBody(asText)},
		{pattern: "GET /v1/config/{name}", id: "getSetting", need: ScopeRead, local: anyUserButDatabase,
			params:  "stale",
			summary: "Read a replicated setting", handler: answers(s.configGet)},
		{pattern: "DELETE /v1/config/{name}", id: "deleteSetting", need: ScopeAdmin, local: anyUserButDatabase,
			params:  "dry_run",
			summary: "Delete a replicated setting", handler: answers(s.configDelete)},
		{pattern: "GET /v1/config", id: "listSettings", need: ScopeRead, local: anyUserButDatabase,
			params:  "prefix after/key stale",
			summary: "List replicated settings", handler: writes(api.Settings{}, s.configList)},
		{pattern: "GET /v1/shards", id: "shards", need: ScopeRead, local: anyUser, params: "stale",
			summary: "List the shard assignments", handler: answers(s.shards)},
		{pattern: "POST /v1/shards/assign", id: "assignShard", need: ScopeAdmin, local: anyUser, params: "dry_run",
			summary: "Assign a shard to a node", example: `{"table_id": 7, "shard_id": 0, "node_id": 2}`,
			handler: accepts(s.shardAssign)},
		{pattern: "POST /v1/shards/transfer", id: "transferShard", need: ScopeAdmin, local: anyUser, params: "dry_run",
			summary: "Move a shard",
			example: `{"table_id": 7, "shard_id": 0, "from_node": 2, "to_node": 3}`,
			handler: accepts(s.shardTransfer)},
		{pattern: "POST /v1/nodes", id: "registerNode", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Register the address of a database", example: `{"node_id": 4, "address": "db4:5432"}`,
			handler: accepts(s.nodeAdd)},
		{pattern: "DELETE /v1/nodes/{id}", id: "unregisterNode", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Remove that address, with its shard assignments", handler: answers(s.nodeRemove)},
		{pattern: "GET /v1/snapshot", id: "saveSnapshot", need: ScopeRead, local: anyUserButDatabase, params: "stale",
			summary: "Back up the replicated state", handler: writes(asText, s.snapshotSave)},
		{pattern: "PUT /v1/snapshot", id: "restoreSnapshot", need: ScopeAdmin, local: owners,
			params: "partial move_shards dry_run", traits: upload,
			summary: "Restore a backup", handler: writes(api.RestoreProgress{}, s.snapshotRestore).withBody(asText)},
	}
}

// propose commits c.
func (s *service) propose(ctx context.Context, c command.Command) (api.Result, error) {
	return outcome(s.backend.Propose(ctx, c))
}

// outcome returns the result of a proposal as the API describes it.
func outcome(result fsm.Result, err error) (api.Result, error) {
	if err == nil {
		err = result.Err()
	}
	if errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, failover.ErrNoQuorum) {
		err = errors.Join(failover.ErrOutcomeUnknown, err)
	}
	if err != nil {
		return api.Result{}, err
	}
	return api.Result{Index: result.Index, Changed: result.Changed, Removed: shardsOf(result.Removed)}, nil
}

// read calls f with the replicated state, as fresh as the request wants it.
func (s *service) read(ctx context.Context, r *request, f func(*fsm.State)) (api.Freshness, error) {
	freshness, err := s.backend.Read(ctx, r.consistency, f)
	return api.Freshness(freshness), err
}

// readFor is read for a handler that writes its answer itself, which may take longer than the request's timeout.
func (s *service) readFor(r *request, f func(*fsm.State)) (api.Freshness, error) {
	ctx, cancel := context.WithTimeout(r.Context(), r.timeout)
	defer cancel()
	return s.read(ctx, r, f)
}

func (s *service) configList(w http.ResponseWriter, r *request) error {
	answer := api.Settings{Settings: []api.Setting{}} // in JSON an empty list, not null
	size := 0
	hide, err := hidesDatabase(r, r.query.Get("prefix"))
	if err != nil {
		return err
	}
	answer.Freshness, err = s.readFor(r, func(state *fsm.State) {
		first := r.firstKey()
		for _, setting := range state.Settings() {
			if setting.Key < first || !strings.HasPrefix(setting.Key, r.query.Get("prefix")) ||
				hide && ofDatabase(setting.Key) {
				continue
			}
			size += jsonLen([]byte(setting.Key)) + jsonLen([]byte(setting.Value))
			if answer.More = size > api.MaxListBytes && len(answer.Settings) > 0; answer.More {
				return
			}
			answer.Settings = append(answer.Settings, api.Setting(setting))
		}
	})
	if err != nil {
		return err
	}
	settings := answer.Settings
	answer.Settings = []api.Setting{}
	return writeList(w, answer, settings, size)
}

func (s *service) configGet(ctx context.Context, r *request) (answer api.SettingValue, err error) {
	answer.Key = r.name
	found := false
	answer.Freshness, err = s.read(ctx, r, func(state *fsm.State) {
		answer.Value, found = state.Config(answer.Key)
	})
	if err == nil && !found {
		err = api.Errorf(http.StatusNotFound, api.CodeNotFound, "setting %q does not exist", answer.Key)
	}
	return answer, err
}

func (s *service) configPut(ctx context.Context, r *request) (api.Result, error) {
	if !utf8.ValidString(r.name) || !utf8.Valid(r.body) {
		return api.Result{}, badRequest("name and value of a setting must be UTF-8")
	}
	return s.propose(ctx, command.UpdateConfig{Key: r.name, Value: string(r.body)})
}

func (s *service) configDelete(ctx context.Context, r *request) (api.Result, error) {
	return s.propose(ctx, command.DeleteSetting(r.name))
}

func (s *service) nodeAdd(ctx context.Context, body api.Member) (api.Result, error) {
	if body.NodeID == protocol.NoNode || body.Address == "" {
		return api.Result{}, badRequest(`want {"node_id": 4, "address": "host:port"}`)
	}
	if len(body.Address) > protocol.MaxAddrLen {
		return api.Result{}, badRequest("the address has %d bytes: at most %d are allowed",
			len(body.Address), protocol.MaxAddrLen)
	}
	return s.propose(ctx, command.AddNode{NodeID: body.NodeID, Address: body.Address})
}

func (s *service) nodeRemove(ctx context.Context, r *request) (api.Result, error) {
	id, err := protocol.ParseNodeID(r.PathValue("id"))
	if err != nil {
		return api.Result{}, badRequest("%v", err)
	}
	return s.propose(ctx, command.RemoveNode{NodeID: id})
}

func (s *service) shards(ctx context.Context, r *request) (answer api.Shards, err error) {
	answer.Freshness, err = s.read(ctx, r, func(state *fsm.State) { answer.Shards = shardsOf(state.Shards()) })
	return answer, err
}

func (s *service) shardAssign(ctx context.Context, body api.ShardAssignment) (api.Result, error) {
	if body.TableID == nil || body.ShardID == nil || body.NodeID == protocol.NoNode {
		return api.Result{}, badRequest(`want {"table_id": 1, "shard_id": 0, "node_id": 2}`)
	}
	return s.propose(ctx, command.AssignShard{TableID: *body.TableID, ShardID: *body.ShardID, NodeID: body.NodeID})
}

func (s *service) shardTransfer(ctx context.Context, body api.ShardTransfer) (api.Result, error) {
	if body.TableID == nil || body.ShardID == nil || body.FromNode == protocol.NoNode || body.ToNode == protocol.NoNode {
		return api.Result{}, badRequest(`want {"table_id": 1, "shard_id": 0, "from_node": 2, "to_node": 3}`)
	}
	return s.propose(ctx, command.TransferShard{
		TableID: *body.TableID, ShardID: *body.ShardID, FromNode: body.FromNode, ToNode: body.ToNode,
	})
}

// shardsOf converts shards. The result is never nil, which would be null in JSON.
func shardsOf(shards []fsm.Shard) []api.Shard {
	list := make([]api.Shard, len(shards))
	for i, s := range shards {
		list[i] = api.Shard(s)
	}
	return list
}
