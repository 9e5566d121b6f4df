package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/postgres/internal/stream"
	"github.com/aiondb/aiondb-ha/postgres/internal/wal"
)

// probeTimeout limits the test of a direct connection to the primary.
const probeTimeout = 3 * time.Second

// relayRoute returns the keywords and values with which libpq connects the WAL receiver to the relay.
func (s *server) relayRoute() []string {
	return []string{"host", s.path(relayDir), "port", strconv.Itoa(relayPort), "user", replicationRole,
		"application_name", stream.NodeName(s.cfg.NodeID), "passfile", s.path(passFile),
		"options", "-c wal_sender_timeout=" + stream.SenderTimeout}
}

// directRoute returns the keywords and values for a direct stream. hosts and ports are lists.
//
// Channel binding makes SCRAM prove that the other end of TLS knows the cluster's password. So no authority has to
// sign the server's certificate, and one that the server's user trusts for other purposes does not count.
func (s *server) directRoute(hosts, ports, name string) []string {
	options := "-c wal_sender_timeout=" + stream.SenderTimeout
	for pair := range slices.Chunk(s.noTimeouts(), 2) {
		options += " -c " + pair[0] + "=" + pair[1]
	}
	return []string{"host", hosts, "port", ports, "user", replicationRole, "application_name", name,
		"passfile", s.path(passFile), "options", options, "sslmode", "require", "channel_binding", "require",
		"sslrootcert", filepath.Join(s.path(relayDir), "none"), "gssencmode", "disable", "target_session_attrs", "primary"}
}

// probeDirect connects to a primary as the WAL receiver would, so that a stream that works is given up only for one
// that will. It returns the route through the relay to that server.
func (s *server) probeDirect(t target) (stream.Route, error) {
	ctx, cancel := context.WithTimeout(t.current, probeTimeout)
	defer cancel()
	// The receiver gets a numeric address, because no signal interrupts its search for a name.
	conn, err := new(net.Dialer).DialContext(ctx, "tcp", t.Address)
	if err != nil {
		return nil, fmt.Errorf("this node cannot reach the primary's server: %w", err)
	}
	host, port, err := net.SplitHostPort(conn.RemoteAddr().String())
	if err = errors.Join(err, conn.Close()); err != nil {
		return nil, err
	}
	way := conninfo(append(s.directRoute(host, port, "aiondb-ha"), "replication", "true")...)
	out, err := s.programs.Command(ctx, "psql", "-XAtqw", "-d", way, "-c", "IDENTIFY_SYSTEM").Output()
	if exit := (*exec.ExitError)(nil); ctx.Err() == nil && errors.As(err, &exit) {
		return nil, errors.New(explainRefusal(string(exit.Stderr), s.path(passFile)))
	} else if err != nil {
		return nil, fmt.Errorf("the primary's server does not answer at %s: %w", t.Address, cmp.Or(ctx.Err(), err))
	}
	if want := fmt.Sprintf("%s|%d|", wal.SystemOf(s.path(dataDir)), t.epoch()); !strings.HasPrefix(string(out), want) {
		return nil, fmt.Errorf("%s leads to another server than the primary", t.Address)
	}
	return func(firstHost, firstPort, name string) []string {
		return s.directRoute(firstHost+","+host, firstPort+","+port, name)
	}, nil
}

// explainRefusal turns the complaint of psql into a cause and the next step. A server may complain in any language, and
// is then only quoted.
func explainRefusal(complaint, passwordFile string) string {
	has := func(text string) bool { return strings.Contains(complaint, text) }
	switch {
	case has("does not support SSL"):
		return "the primary's server has ssl = off: give all servers a certificate, and turn ssl on"
	case has("pg_hba.conf rejects"):
		return "a rule in pg_hba.conf of the primary rejects the role " + replicationRole + ": remove it, or put one first " +
			"that allows replication"
	case has("pg_hba.conf"), has("channel binding"):
		return "pg_hba.conf of the primary needs the rule `hostssl replication " + replicationRole + " all scram-sha-256`"
	case has("password authentication failed"):
		return "the primary's server refuses the password: give all nodes the same " + passwordFile +
			", and the role " + replicationRole + " the password after that file's last colon"
	}
	line, _, _ := strings.Cut(strings.TrimPrefix(complaint, "psql: error: "), "\n")
	return line
}
