package httpapi

import (
	"context"

	"github.com/aiondb/aiondb-ha/api"
)

// Upgrader is the part of a Backend that takes the database to a new major version.
type Upgrader interface {
	Upgrade() api.Upgrade
	BeginUpgrade(ctx context.Context, b api.BeginUpgrade) (api.Upgrade, error)
	CancelUpgrade(ctx context.Context) (api.Upgrade, error)
}

// maxProgramsLen bounds the path of the programs, which every node stores.
const maxProgramsLen = 256

// upgradeRoutes declares the routes of an upgrade. Its notes name tables and paths, and an order names programs.
func (s *service) upgradeRoutes() []route {
	return []route{
		{pattern: "GET /v1/upgrade", id: "upgrade", need: ScopeRead, local: owners,
			summary: "The last upgrade of PostgreSQL", handler: shows(s.backend.Upgrade)},
		{pattern: "POST /v1/upgrade", id: "beginUpgrade", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Take PostgreSQL to a new major version", example: `{"version": 18}`, handler: accepts(s.beginUpgrade)},
		{pattern: "DELETE /v1/upgrade", id: "cancelUpgrade", need: ScopeAdmin, local: owners, params: "dry_run",
			summary: "Go back to the old version, before the point of no return",
			handler: answers(func(ctx context.Context, _ *request) (api.Upgrade, error) {
				return s.backend.CancelUpgrade(ctx)
			})},
	}
}

func (s *service) beginUpgrade(ctx context.Context, body api.BeginUpgrade) (api.Upgrade, error) {
	if body.Version <= 0 {
		return api.Upgrade{}, badRequest(`want {"version": 18}: name the new major version`)
	}
	if body.Programs != "" && (body.Programs[0] != '/' || len(body.Programs) > maxProgramsLen) {
		return api.Upgrade{}, badRequest("the programs need a full path of at most %d bytes", maxProgramsLen)
	}
	return s.backend.BeginUpgrade(ctx, body)
}
