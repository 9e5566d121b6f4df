package fakenode

import (
	"context"
	"net"
	"net/http"

	"github.com/aiondb/aiondb-ha/internal/httpapi/peer"
)

// AsOwner lets the requests of a test count as those of the node's owner. On Linux they do anyway. Other systems cannot
// name the user of a TCP connection, so there the requests seem to come through a Unix socket.
func AsOwner(h http.Handler) http.Handler {
	if peer.Supported {
		return h
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), http.LocalAddrContextKey, &net.UnixAddr{Net: "unix"})))
	})
}
