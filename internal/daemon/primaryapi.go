package daemon

import (
	"cmp"
	"encoding/json"
	"net/http"
	"strings"

	"github.com/aiondb/aiondb-ha/api"
)

// namePrimaryAPI adds the URL of the primary's API to the not_primary answers of next. A
// database knows only the primary's address for replication, which no HTTP client can use.
func namePrimaryAPI(nodes func() []api.NodeInfo, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		next.ServeHTTP(&refusalWriter{ResponseWriter: w, nodes: nodes}, r)
	})
}

type refusalWriter struct {
	http.ResponseWriter
	nodes   func() []api.NodeInfo
	refused bool
}

// Unwrap is for http.ResponseController.
func (w *refusalWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *refusalWriter) WriteHeader(status int) {
	if w.refused = status == http.StatusServiceUnavailable; w.refused {
		w.Header().Del("Content-Length")
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *refusalWriter) Write(body []byte) (int, error) {
	if !w.refused {
		return w.ResponseWriter.Write(body)
	}
	var answer api.Error
	if json.Unmarshal(body, &answer) != nil || answer.Code != api.CodeNotPrimary {
		return w.ResponseWriter.Write(body)
	}
	for _, n := range w.nodes() {
		if n.Primary && n.APIAddress != "" && n.NodeID == cmp.Or(answer.Primary, n.NodeID) {
			if answer.PrimaryAPI = n.APIAddress; !strings.Contains(n.APIAddress, "://") {
				answer.PrimaryAPI = "http://" + n.APIAddress
			}
			answer.Message += "; the primary's API is " + answer.PrimaryAPI
		}
	}
	return len(body), json.NewEncoder(w.ResponseWriter).Encode(answer)
}
