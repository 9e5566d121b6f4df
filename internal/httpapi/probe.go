package httpapi

import (
	"fmt"
	"math"
	"net/http"
	"regexp"
	"strconv"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// probeRoutes declares the routes for load balancers.
func (s *service) probeRoutes() []route {
	probe := func(name, id, params, summary string) route {
		return route{pattern: "GET /" + name, id: id, need: ScopePublic, local: anyUser, params: params,
			traits: byOptions, summary: summary, handler: writes(api.Probe{}, s.probe(name))}
	}
	return []route{
		probe(api.ProbePrimary, "probePrimary", "", "200 on a primary that serves"),
		probe(api.ProbeReadWrite, "probeReadWrite", "", "The same as /primary"),
		probe(api.ProbeMaster, "probeMaster", "", "The same as /primary"),
		probe(api.ProbeReplica, "probeReplica", "lag", "200 on a replica that serves"),
		probe(api.ProbeReadOnly, "probeReadOnly", "lag", "200 on a primary or replica that serves"),
		probe(api.ProbeLeader, "probeLeader", "", "200 on the Raft leader"),
		probe(api.ProbeReady, "probeReady", "", "200 on a node that serves and knows the primary"),
		probe(api.ProbeInSync, "probeInSync", "lag", "200 on a ready node that is not behind the write quorum"),
		probe(api.ProbeHealth, "probeHealth", "", "200 on a node that applies commands"),
	}
}

// probe answers with status 200 or 503. Only callers with ScopeRead get the reason. Unknown parameters are
// ignored, because balancers add their own.
func (s *service) probe(name string) func(http.ResponseWriter, *request) error {
	return func(w http.ResponseWriter, r *request) error {
		maxLag := uint64(anyLag)
		takesLag := name == api.ProbeReplica || name == api.ProbeReadOnly || name == api.ProbeInSync
		if query := r.URL.Query(); query.Has("lag") && takesLag {
			var err error
			if maxLag, err = parseLag(query.Get("lag")); err != nil {
				return err
			}
		}
		answer := s.answerProbe(name, maxLag)
		if !caller(r.Request).allows(ScopeRead) {
			answer.Reason = ""
		}
		status := http.StatusOK
		if !answer.OK {
			status = http.StatusServiceUnavailable
		}
		return writeJSON(w, status, answer)
	}
}

func (s *service) answerProbe(name string, maxLag uint64) api.Probe {
	switch name {
	case api.ProbeReadWrite, api.ProbeMaster:
		return s.backend.Probe(api.ProbePrimary)
	case api.ProbeReadOnly:
		if answer := s.backend.Probe(api.ProbePrimary); answer.OK {
			return answer
		}
		return s.probeReplica(maxLag)
	case api.ProbeReplica:
		return s.probeReplica(maxLag)
	case api.ProbeInSync:
		if answer := s.backend.Probe(api.ProbeReady); !answer.OK {
			return answer
		}
		return inSync(s.backend.Status().NodeID, s.backend.Nodes(), maxLag)
	}
	return s.backend.Probe(name)
}

// syncLag is the limit of api.ProbeInSync without ?lag=.
const syncLag = 1 << 20

// inSync compares a node with the write quorum, and not with the primary. So the nodes that commits need pass even in a
// burst of writes, and any other passes if it could stand in for one of them. Commits do not wait for the replay.
func inSync(self protocol.NodeID, nodes []api.NodeInfo, maxLag uint64) api.Probe {
	var own, primary api.NodeInfo
	var voters, witnesses []protocol.NodeID
	ends := map[protocol.NodeID]protocol.LSN{}
	for _, n := range nodes {
		if n.NodeID == self {
			own = n
		}
		if n.Primary {
			primary = n
		}
		if n.Voter {
			voters = append(voters, n.NodeID)
		}
		if n.Witness {
			witnesses = append(witnesses, n.NodeID)
		}
		if n.Alive {
			ends[n.NodeID] = n.LSN
		}
	}
	if own.Primary || own.Witness {
		return api.Probe{OK: true}
	} else if !primary.Alive || primary.LastSeenMS < 0 {
		return api.Probe{Reason: "the position of the primary is unknown"}
	}
	end := primary.LSN
	if len(witnesses) == 0 { // otherwise the primary may commit alone
		end = protocol.NewWriteQuorum(voters, nil).Durable(func(id protocol.NodeID) protocol.LSN { return ends[id] })
	}
	if maxLag == anyLag {
		maxLag = syncLag
	}
	behind := uint64(end - min(end, own.LSN))
	return api.Probe{OK: behind <= maxLag, Reason: fmt.Sprintf("%d LSNs behind the write quorum", behind)}
}

func (s *service) probeReplica(maxLag uint64) api.Probe {
	answer := s.backend.Probe(api.ProbeReplica)
	if !answer.OK || maxLag == anyLag {
		return answer
	}
	self := s.backend.Status().NodeID
	for _, n := range s.backend.Nodes() {
		if n.NodeID == self && n.Lag != nil {
			return api.Probe{OK: *n.Lag <= maxLag, Reason: fmt.Sprintf("%d LSNs behind the primary", *n.Lag)}
		}
	}
	return api.Probe{Reason: "the position of the primary is unknown"}
}

// anyLag is the limit of a probe without ?lag=.
const anyLag = math.MaxUint64

var (
	lagPattern = regexp.MustCompile(`^(\d+(?:\.\d+)?) ?([kMGT]?B)?$`)
	lagUnits   = map[string]float64{"": 1, "B": 1, "kB": 1 << 10, "MB": 1 << 20, "GB": 1 << 30, "TB": 1 << 40}
)

// parseLag reads a number of LSNs, with the units of PostgreSQL, where an LSN is a byte.
func parseLag(text string) (uint64, error) {
	if parts := lagPattern.FindStringSubmatch(text); parts != nil {
		if number, err := strconv.ParseFloat(parts[1], 64); err == nil {
			return uint64(min(number*lagUnits[parts[2]], 1<<63)), nil
		}
	}
	return 0, badRequest("parameter lag=%.40q: want a number such as 1048576, or one with the unit kB, MB, GB or TB", text)
}
