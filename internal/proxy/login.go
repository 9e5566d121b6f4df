package proxy

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
)

const (
	// dialTimeout limits the time to open a connection to a server.
	dialTimeout = 3 * time.Second
	// The pause after a failed attempt to reach the primary doubles from firstRetry to lastRetry.
	firstRetry = 5 * time.Millisecond
	lastRetry  = 250 * time.Millisecond
	// enginePatience is how long the first logins wait for a node to name the engine.
	enginePatience = 5 * time.Second
	// tlsDoubt is how long a tlsFailure at the primary makes the proxy not ready, unless a login succeeds.
	tlsDoubt = 30 * time.Second
)

// serverKeys are the settings that Config.Server may have.
var serverKeys = []string{"sslmode", "sslrootcert", "sslcert", "sslkey", "sslsni", "sslnegotiation", "channel_binding",
	"require_auth", "keepalives", "keepalives_idle", "keepalives_interval", "keepalives_count", "tcp_user_timeout"}

// serverConfig returns the configuration for a server. It reads the certificates, so new ones are used at once.
func serverConfig(settings, address string) (*pgconn.Config, error) {
	host, port, err := net.SplitHostPort(address)
	// The proxy never uses a Unix socket, where the server would take it for the client.
	if err != nil || host == "" || strings.ContainsAny(address, `/\', `) {
		return nil, fmt.Errorf("the address of the primary is %q: want HOST:PORT in the data_addr of its node", address)
	}
	_, err = pgconn.ParseConfigWithOptions(settings, pgconn.ParseConfigOptions{ConnStringAllowedKeys: serverKeys})
	if err != nil || strings.Contains(settings, "://") {
		return nil, fmt.Errorf("the settings for the servers are wrong: want KEY=VALUE with the keys %s: %w",
			strings.Join(serverKeys, ", "), cmp.Or(err, errors.New("not a URL")))
	}
	cfg, err := pgconn.ParseConfig(fmt.Sprintf(
		"host='%s' port='%s' target_session_attrs=any user=unknown password=unknown %s", host, port, settings))
	if err != nil { // its own text has the placeholders above
		return nil, fmt.Errorf("the settings for the servers are wrong: %w", cmp.Or(errors.Unwrap(err), err))
	}
	return cfg, nil
}

// errNotPrimary means that a server is still in recovery.
var errNotPrimary = errors.New("the server is a replica")

// tlsFailure is a login that has failed in the handshake of TLS. Any other client would fare the same at that server.
type tlsFailure struct {
	*sqlError
	address string
	at      time.Time
}

func (f *tlsFailure) Unwrap() error { return f.sqlError }

// holdsFor reports whether the next login at an address is likely to fail too. That ends by itself, because a balancer
// sends no login to a proxy that is not ready.
func (f *tlsFailure) holdsFor(address string) bool {
	return f != nil && f.address == address && time.Since(f.at) < tlsDoubt
}

// connect logs in to the primary. It waits for one until ctx ends.
func (s *session) connect(ctx context.Context) (*link, error) {
	if s.reader != nil {
		return s.connectReader(ctx)
	}
	last := errors.New("no node has reported one")
	for pause := firstRetry; ; pause = min(2*pause, lastRetry) {
		v := s.proxy.feed.view.Load()
		if v.takesLogins() && !s.proxy.awaitsEngine(v) {
			l, err := s.login(ctx, v)
			if err == nil {
				return l, nil
			}
			if ctx.Err() == nil && v.reign.Err() == nil && !passes(err) {
				return nil, refusal(err, v.address)
			}
			last = err
		}
		s.waiting.begin()
		if !s.await(ctx, v, pause) {
			return nil, failure(codeNotNow, "no primary within %v, and nothing was sent (%v): see aiondb-ha status",
				s.proxy.cfg.Wait, last)
		}
	}
}

// awaitsEngine reports whether a login that has a server must wait all the same. A session can move only if its login
// has known the engine, which neither a witness nor the news of a replica's reads name.
func (p *Proxy) awaitsEngine(v *view) bool {
	return !v.knowsEngine && time.Since(p.firstLogin()) < min(enginePatience, p.cfg.Wait/2)
}

// await waits until a view is replaced, or for a time. It reports false if ctx has ended, or the client has left.
// It also reports false in a move that no client waits for, which the timer tries again.
func (s *session) await(ctx context.Context, v *view, limit time.Duration) bool {
	if s.gate.unasked {
		return false
	}
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-v.replaced:
	case <-s.progress:
	case <-timer.C:
	case <-ctx.Done():
	}
	if s.gaveUp() {
		s.end(nil)
	}
	return ctx.Err() == nil
}

// passes reports whether a login has failed because the server is down, starts or stops.
func passes(err error) bool {
	var own *sqlError
	var answer *pgconn.PgError
	var network *net.OpError
	switch {
	case errors.As(err, &own):
		return false
	case errors.As(err, &answer):
		return strings.HasPrefix(answer.Code, "57") || answer.Code == codeReadOnly
	case errors.As(err, &network):
		return network.Op != "remote error" // an alert of TLS
	}
	return isEOF(err) || errors.Is(err, errNotPrimary) || errors.As(err, new(*net.DNSError)) || pgconn.Timeout(err)
}

// refusal returns what the client is told about a login that cannot succeed.
func refusal(err error, address string) *sqlError {
	var own *sqlError
	var answer *pgconn.PgError
	switch {
	case errors.As(err, &own):
		return own
	case errors.As(err, &answer):
		return &sqlError{code: answer.Code, message: answer.Message, detail: answer.Detail, hint: answer.Hint}
	}
	return failure(codeCannotConnect, "cannot log in to the server at %s: %v; see the proxy's flag --server",
		address, err)
}

// login makes one attempt to log in to the primary of a view.
func (s *session) login(ctx context.Context, v *view) (*link, error) {
	settings := s.proxy.keys.Load().server
	cfg, err := serverConfig(settings, v.address)
	if err != nil {
		return nil, err
	}
	// Nothing comes from the environment or the files of the proxy's user, least of all a password.
	parameters := maps.Clone(s.startup.parameters)
	if v.engine == enginePostgres && !s.startup.replicates() {
		parameters[reportSetting] = "on"
	}
	cfg.User, cfg.Database, cfg.Password, cfg.RuntimeParams = parameters["user"], parameters["database"], "", parameters
	cfg.MinProtocolVersion, cfg.MaxProtocolVersion = "3.0", "3.0"
	cfg.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		began := time.Now() // the address is resolved
		conn, err := s.proxy.liveness.dial(ctx, network, address)
		if err == nil {
			s.proxy.dials.note(time.Since(began))
		}
		return conn, err
	}
	handshake := onChallenge(cfg, func(conn net.Conn, method uint32) error {
		if cfg.ChannelBinding == "prefer" && unbindable(conn) {
			cfg.ChannelBinding = "disable"
		}
		return s.authenticate(cfg, method, hasCertificate(settings, conn))
	})
	var notices []byte
	cfg.OnNotice = func(_ *pgconn.PgConn, n *pgconn.Notice) {
		notices = encode(notices, &pgproto3.NoticeResponse{Severity: n.Severity, SeverityUnlocalized: n.SeverityUnlocalized,
			Code: n.Code, Message: n.Message, Detail: n.Detail, Hint: n.Hint})
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(v.reign, cancel)() // the server may be frozen
	conn, err := pgconn.ConnectConfig(ctx, cfg)
	if err != nil && handshake() != nil && ctx.Err() == nil && !passes(err) && !errors.As(err, new(*pgconn.PgError)) &&
		!errors.As(err, new(*sqlError)) {
		failed := &tlsFailure{sqlError: refusal(err, v.address), address: v.address, at: time.Now()}
		s.proxy.lastTLSFailure.Store(failed)
		return nil, failed
	} else if err != nil {
		return nil, err
	}
	s.proxy.lastTLSFailure.Store(nil)
	if err := handshake(); err != nil {
		s.proxy.perUser.Warn("a session goes on in plain text, because TLS with the server has failed: see aiondb-ha "+
			"status, or forbid that with --server sslmode=require", "server", v.address, "error", err)
	}
	if conn.ParameterStatus("in_hot_standby") == "on" && !v.replica {
		return nil, errors.Join(errNotPrimary, conn.Close(ctx))
	}
	if err := conn.SyncConn(ctx); err != nil {
		return nil, errors.Join(err, conn.Close(ctx))
	}
	hijacked, err := conn.Hijack()
	if err != nil {
		return nil, errors.Join(err, conn.Close(ctx))
	}
	return newLink(hijacked, v, notices), nil
}

// authenticate runs when the server has said whether it wants a password. The client is asked only if it does.
func (s *session) authenticate(cfg *pgconn.Config, method uint32, certified bool) error {
	asks := method != pgproto3.AuthTypeOk
	if !asks && (s.proxy.exposed || certified) {
		return failure(codeRefused, "the server asks user %q for no password, so it would trust the proxy's address or "+
			"certificate in place of the client: require scram-sha-256 in pg_hba.conf", cfg.User)
	}
	if asks && !s.hasPassword {
		if s.welcomed {
			return failure(codeRefused, "it asks for a password, and the first server did not")
		}
		if err := s.askPassword(); err != nil {
			s.end(err)
			return errEnded
		}
	}
	cfg.Password = s.password
	return nil
}

// hasCertificate reports whether the settings name a certificate for the proxy, or it has shown one on a connection.
// pgconn also finds certificates through the environment and in the home directory.
func hasCertificate(settings string, conn net.Conn) bool {
	encrypted, ok := conn.(*tls.Conn)
	return ok && len(encrypted.ConnectionState().LocalCertificate) > 0 || namesCertificate.MatchString(settings)
}

var namesCertificate = regexp.MustCompile(`(^|[\s'])sslcert\s*=\s*'?[^\s']`)
