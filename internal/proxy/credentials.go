package proxy

import (
	"context"
	"iter"
	"sync"
	"sync/atomic"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/protocol"
)

// credentials is how the proxy reaches the nodes and their servers. It never changes: Renew replaces it.
type credentials struct {
	api    api.Config
	server string // see Config.Server

	current context.Context // ends when they are replaced
	replace context.CancelFunc
}

// keyring has the credentials of both addresses of a proxy.
type keyring struct{ atomic.Pointer[credentials] }

func newKeyring(access api.Config, server string) *keyring {
	k := new(keyring)
	k.set(access, server)
	return k
}

func (k *keyring) set(access api.Config, server string) {
	next := &credentials{api: access, server: server}
	next.current, next.replace = context.WithCancel(context.Background())
	if old := k.Swap(next); old != nil {
		old.replace()
	}
}

// Renew replaces the token and the authorities of Config.API, and Config.Server for new logins. Sessions go on. After
// an error, the old credentials stay in use.
func (p *Proxy) Renew(access api.Config, server string) error {
	access.Addresses = p.cfg.API.Addresses
	if _, err := api.NewClient(access); err != nil {
		return err
	}
	if _, err := serverConfig(server, "localhost:5432"); err != nil {
		return err
	}
	p.keys.set(access, server)
	return nil
}

// remote is the API at one address, with the current credentials. It implements Node and readNode.
type remote struct {
	address string
	keys    *keyring

	mu     sync.Mutex
	of     *credentials
	client *api.Client
}

// connect returns the client, and a context that ends when its credentials are replaced.
func (r *remote) connect() (*api.Client, context.Context, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := r.keys.Load(); now != r.of {
		access := now.api
		access.Addresses = []string{r.address}
		client, err := api.NewClient(access)
		if err != nil {
			return nil, nil, err
		}
		if r.client != nil {
			r.client.Close()
		}
		r.client, r.of = client, now
	}
	return r.client, r.of.current, nil
}

func (r *remote) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.client.Close()
}

// call makes one request.
func call[T any](r *remote, request func(*api.Client) (T, error)) (answer T, _ error) {
	client, _, err := r.connect()
	if err != nil {
		return answer, err
	}
	return request(client)
}

// watch opens a stream again whenever the credentials change. So the end of the old token interrupts nothing, and a
// server with a certificate of the old authority loses its say. A stream that its node awaits stays, because its end
// would say that the sessions are parked.
func watch[T any](ctx context.Context, r *remote, parks bool,
	open func(*api.Client, context.Context, bool) iter.Seq2[T, error], awaited func(T) bool) iter.Seq2[T, error] {
	once := func(yield func(T, error) bool) (again bool) {
		client, current, err := r.connect()
		if err != nil {
			yield(*new(T), err)
			return false
		}
		stream, hangUp := context.WithCancel(ctx)
		defer hangUp()
		stay := context.AfterFunc(current, hangUp)
		defer stay()
		for state, err := range open(client, stream, parks) {
			if err == nil && awaited(state) {
				stay()
			}
			if stream.Err() == nil && !yield(state, err) {
				return false
			}
		}
		return stream.Err() != nil && ctx.Err() == nil
	}
	return func(yield func(T, error) bool) {
		for once(yield) {
			continue
		}
	}
}

func (r *remote) WatchPrimary(ctx context.Context, parks bool) iter.Seq2[api.PrimaryState, error] {
	return watch(ctx, r, parks, (*api.Client).WatchPrimary, func(s api.PrimaryState) bool { return s.Awaited })
}

func (r *remote) WatchReads(ctx context.Context, parks bool) iter.Seq2[api.ReadState, error] {
	return watch(ctx, r, parks, (*api.Client).WatchReads, func(s api.ReadState) bool { return s.Awaited })
}

func (r *remote) Reads(ctx context.Context, until protocol.Position) (api.ReadState, error) {
	return call(r, func(c *api.Client) (api.ReadState, error) { return c.Reads(ctx, until) })
}

func (r *remote) Probe(ctx context.Context, name string) (api.Probe, error) {
	return call(r, func(c *api.Client) (api.Probe, error) { return c.Probe(ctx, name) })
}
