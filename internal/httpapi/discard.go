package httpapi

import (
	"context"
	"net/http"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// discard orders a node to give up data that is not the cluster's.
func (s *service) discard(w http.ResponseWriter, r *http.Request) error {
	var body api.Discard
	return s.setRule(w, r, &body, func(ctx context.Context) error {
		if body.Node == protocol.NoNode {
			return badRequest(`want {"node": 2, "reason": "..."}: name the node that has data which is not the cluster's`)
		}
		return s.backend.DiscardData(ctx, body.Node, body.Reason)
	})
}
