package daemon

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/exporter"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
)

// secureAPI limits the connections to the API, and adds TLS if the settings require it.
// It also drops the secrets from the settings, because nothing else needs them.
func (s *server) secureAPI() error {
	s.settings.Node.Credentials = ha.Credentials{}
	s.api = httpapi.Listener(s.api)
	if !s.settings.APITLS {
		return nil
	}
	secure, err := s.prepared.TLSListener(s.api, s.settings.APICert, s.settings.APIKey, s.settings.APIAddr)
	if err == nil {
		s.api = secure
	}
	return err
}

// dataHandler returns the handler of the database.
func (s *server) dataHandler() http.Handler {
	if s.data.Handler != nil {
		return reserveLog(s.data.Handler)
	}
	reason := "this node is a witness: it has no data"
	if s.data.DB != nil {
		reason = "the database of this node is " + s.engine.Server + ": connect to it with psql"
	}
	return http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(http.StatusServiceUnavailable)
		_ = json.NewEncoder(w).Encode(api.Error{Message: reason, Code: api.CodeNotPrimary})
	})
}

// reserveLog keeps the log of a database from other local users. Unlike a single key, it reveals all data, deleted
// values included.
func reserveLog(data http.Handler) http.Handler {
	log := httpapi.ForOwners(data)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.TrimSuffix(r.URL.EscapedPath(), "/") == "/v1/data" {
			log.ServeHTTP(w, r)
			return
		}
		data.ServeHTTP(w, r)
	})
}

// serveHTTP starts to serve the API, and the database under /v1/data.
func (s *server) serveHTTP() {
	s.exporter = exporter.New(s.node, s.log.Named("metrics"))
	data := s.node.ProtectHandler(namePrimaryAPI(s.node.Nodes, s.dataHandler()))
	// A ServeMux would clean the paths, and with them the keys.
	s.http = httpapi.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if path := r.URL.EscapedPath(); path == "/v1/data" || strings.HasPrefix(path, "/v1/data/") {
			data.ServeHTTP(w, r)
			return
		}
		s.exporter.ServeHTTP(w, r)
	}), s.log.Named("http"))
	go func() {
		if err := s.http.Serve(s.api); !errors.Is(err, http.ErrServerClosed) {
			s.failed <- fmt.Errorf("serve the API at %s: %w", s.api.Addr(), err)
		}
	}()
}

func (s *server) scheme() string {
	if s.settings.APITLS {
		return "https"
	}
	return "http"
}
