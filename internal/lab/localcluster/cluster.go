package localcluster

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/httpapi/peer"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/protocol"
)

const loopback = "127.0.0.1"

const (
	// DefaultNodes is the size of a cluster when none is given: the smallest
	// that survives the loss of a node.
	DefaultNodes = 3
	// MaxNodes limits the size of a cluster, because every node is a process.
	MaxNodes = 9

	portsPerNode = 3 // cluster (TCP and UDP), HTTP, WAL
	secretBytes  = 32

	// apiTimeout limits how long a node works on a request: a switchover can take a while.
	apiTimeout = 20 * time.Second

	// terminateGrace is how long a node may take to end after SIGTERM before it is
	// killed.
	terminateGrace = 1500 * time.Millisecond

	envPrefix = "AIONDB_HA_"
	tempName  = "aiondb-ha-demo-"
)

// ErrClosed is returned by the methods of a Cluster after Shutdown.
var ErrClosed = errors.New("the cluster is shut down")

// ErrDirNotEmpty means that the directory for a cluster is not empty.
var ErrDirNotEmpty = errors.New("directory is not empty: give a new one, or empty it")

// ExitedError means that a node which should be running has ended.
type ExitedError struct {
	Node protocol.NodeID
	Log  string // path of its log
	Last string // the last line of that log
	Err  error  // exit error of the process; nil for status 0
}

func (e *ExitedError) Error() string {
	how := "ended"
	if e.Err != nil {
		how = e.Err.Error()
	}
	return fmt.Sprintf("node %d: %s: %s (log: %s)", e.Node, how, strings.TrimPrefix(e.Last, "aiondb-ha: "), e.Log)
}

func (e *ExitedError) Unwrap() error { return e.Err }

// Config configures a Cluster. The zero value means three nodes that run this program, in
// a temporary directory.
type Config struct {
	// Nodes is the number of nodes, 1 to MaxNodes; 0 means DefaultNodes.
	Nodes int
	// Binary is the program to run; "" means this one.
	Binary string
	// Args are its arguments; nil means "serve".
	Args []string
	// Env is added to the environment of every node, as "NAME=value". Nodes also inherit
	// the environment of this process, except AIONDB_HA_*.
	Env []string
	// NodeEnv returns what is added to the environment of one node, after Env. It may be
	// nil.
	NodeEnv func(Node) []string
	// OwnPort means that the program serves /v1/data at Node.WALAddr, and not with the API
	// of the node.
	OwnPort bool
	// Dir is the directory for data, logs and the secret, new or empty. "" means a
	// temporary directory, which Shutdown removes.
	Dir string
	// Engine is the database of all nodes; the zero value means the demo's.
	Engine engines.Engine
	// Spares is the number of machines for nodes that join later; see Join.
	Spares int
	// Host returns the address that the nodes of a machine listen on; nil means 127.0.0.1 for all.
	Host func(machine int) string
	// Layout names the witness, and tells the clients how long a write takes. With a layout, the nodes get no timeouts
	// but those in Env. The caller provides the distance, through Host and Around.
	Layout layout.Layout
	// OwnSessions starts each node in a session of its own, as a service manager does. Linux divides processor time
	// among sessions first, and each PostgreSQL backend has one: in one session, all nodes get the share of one backend.
	OwnSessions bool
	// Around is called for every start of a node and must call start. nil calls start
	// directly. Around runs on a thread that no other goroutine uses, so it may enter
	// another namespace meanwhile.
	Around func(machine int, start func() error) error
}

// Validate reports all problems of the configuration at once.
func (c Config) Validate() error {
	var faults []error
	if c.Nodes < 0 || c.Nodes > MaxNodes {
		faults = append(faults, fmt.Errorf("%d nodes: want 1 to %d", c.Nodes, MaxNodes))
	} else if c.Spares < 0 || c.Nodes+c.Spares > MaxNodes {
		faults = append(faults, fmt.Errorf("%d spare machines: want 0 to %d", c.Spares, MaxNodes-c.Nodes))
	}
	for _, kv := range c.Env {
		if !strings.Contains(kv, "=") {
			faults = append(faults, fmt.Errorf("environment %q: want NAME=value", kv))
		}
	}
	return errors.Join(faults...)
}

// Node has the addresses and files of a node.
type Node struct {
	ID      protocol.NodeID
	Machine int    // from 1; the first nodes run on the machines with their numbers
	Addr    string // of the cluster port: Raft, gossip, messages
	APIAddr string // of the HTTP port: API, data, dashboard
	WALAddr string // of the port for replicas of the database
	OwnPort bool   // see Config
	Witness bool   // it has no database
	DataDir string
	LogPath string
	// TokenFile has the API token, on a system where the commands of the node's own user need one. Otherwise it is "".
	TokenFile string
}

// StateDir is where the node keeps its Raft log and its fencing token.
func (n Node) StateDir() string {
	return filepath.Join(n.DataDir, "ha", "node-"+n.ID.String())
}

// DataAddr returns the address at which the node serves /v1/data.
func (n Node) DataAddr() string {
	if n.OwnPort {
		return n.WALAddr
	}
	return n.APIAddr
}

// WALDir is where the node keeps the log of its database.
func (n Node) WALDir() string { return filepath.Join(n.DataDir, "wal") }

// Cluster is a number of node processes on this machine. It is safe for concurrent use,
// but operations on the same node must not overlap. The caller must call Shutdown. If
// this process ends without doing so, all nodes end with it.
type Cluster struct {
	cfg  Config
	dir  string
	temp bool

	password string // of SQL clients
	// token is for nodes that cannot see who calls them: those in other network namespaces, and on other systems than
	// Linux. Otherwise it is empty.
	token protocol.Secret

	ports  *freeport.Set
	fork   *forkThread
	http   *http.Client // for dumps, which are not part of the API
	roster atomic.Pointer[roster]

	mu      sync.Mutex
	closed  bool
	running []*process // by ID-1; nil: never started
}

// New prepares a cluster: ports, directories, and a new secret. It starts no node.
func New(cfg Config) (*Cluster, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	if cfg.Nodes == 0 {
		cfg.Nodes = DefaultNodes
	}
	if cfg.Args == nil {
		cfg.Args = []string{"serve"}
	}
	if cfg.Binary == "" {
		self, err := os.Executable()
		if err != nil {
			return nil, fmt.Errorf("find the program to run: %w", err)
		}
		cfg.Binary = self
	}
	dir, temp, err := prepareDir(cfg.Dir)
	if err != nil {
		return nil, err
	}
	c := &Cluster{cfg: cfg, dir: dir, temp: temp, password: "a0-" + rand.Text()}
	c.roster.Store(&roster{})
	if err := c.prepare(); err != nil {
		c.removeTemp()
		return nil, err
	}
	c.http = &http.Client{Transport: c.transport(&http.Transport{})}
	c.fork = newForkThread()
	return c, nil
}

// prepareDir makes the directory of the cluster. An existing one must be empty.
func prepareDir(dir string) (path string, temp bool, err error) {
	if dir == "" {
		path, err = os.MkdirTemp("", tempName)
		return path, true, err
	}
	if path, err = filepath.Abs(dir); err != nil {
		return "", false, err
	}
	if err := os.MkdirAll(path, 0o700); err != nil {
		return "", false, fmt.Errorf("make the directory: %w", err)
	}
	f, err := os.Open(path)
	if err != nil {
		return "", false, fmt.Errorf("open the directory to keep: %w", err)
	}
	defer f.Close()
	switch _, err := f.Readdirnames(1); {
	case err == nil:
		return "", false, fmt.Errorf("%s: %w", path, ErrDirNotEmpty)
	case !errors.Is(err, io.EOF):
		return "", false, fmt.Errorf("read the directory: %w", err)
	}
	return path, false, nil
}

// prepare chooses the ports and writes the secret.
func (c *Cluster) prepare() error {
	ports, err := freeport.Choose((c.cfg.Nodes + c.cfg.Spares) * portsPerNode)
	if err != nil {
		return err
	}
	c.ports = ports
	var random [secretBytes]byte
	_, _ = rand.Read(random[:]) // never fails: see crypto/rand
	secret := hex.EncodeToString(random[:])
	if c.cfg.Host != nil || !peer.Supported {
		c.token, _ = credentials.DeriveTokens([]byte(secret))
	}
	if path := c.tokenFile(); path != "" {
		if err := os.WriteFile(path, c.token.Bytes(), 0o600); err != nil {
			return fmt.Errorf("write the API token: %w", err)
		}
	}
	for machine := 1; machine <= c.cfg.Nodes; machine++ {
		if _, err := c.newNode(machine); err != nil {
			return err
		}
	}
	if c.cfg.Engine.OtherUser { // that user must reach its directory
		if err := os.Chmod(c.dir, 0o711); err != nil { //nolint:gosec // others can enter it, not read it
			return err
		}
	}
	if err := os.WriteFile(c.SecretPath(), []byte(secret+"\n"), 0o600); err != nil {
		return fmt.Errorf("write the cluster secret: %w", err)
	}
	return nil
}

// transport returns how clients reach the data of the nodes.
func (c *Cluster) transport(plain *http.Transport) http.RoundTripper {
	if c.cfg.Engine.Server != "" {
		t := newSQLTransport(plain, c.Nodes)
		t.rows = c.dialect().rows(c, t)
		return t
	}
	return plain
}

// NewLoad is like the function NewLoad, for the database of the cluster and the nodes that have it.
func (c *Cluster) NewLoad(cfg LoadConfig) (*Load, error) {
	cfg.Nodes, cfg.transport = c.DataNodes(), c.transport
	cfg.Timeout = cmp.Or(cfg.Timeout, defaultTimeout+2*c.cfg.Layout.RoundTrip())
	cfg.slowCommits = c.cfg.Engine.Server != "" && c.cfg.Layout != layout.Layout{}
	return NewLoad(cfg)
}

// Dir returns the directory of the cluster.
func (c *Cluster) Dir() string { return c.dir }

// SecretPath returns the path of the file with the cluster's secret.
func (c *Cluster) SecretPath() string { return filepath.Join(c.dir, "secret") }

// tokenFile returns Node.TokenFile.
func (c *Cluster) tokenFile() string {
	if peer.Supported {
		return ""
	}
	return filepath.Join(c.dir, "api-token")
}

// Environ returns the whole environment of a node. Of two entries for the same name, the
// later one counts.
func (c *Cluster) Environ(id protocol.NodeID) []string {
	var env []string
	for _, kv := range os.Environ() {
		if !strings.HasPrefix(kv, envPrefix) {
			env = append(env, kv)
		}
	}
	n := c.Node(id)
	_, port, _ := net.SplitHostPort(n.Addr)
	env = append(env,
		"AIONDB_HA_ENABLED=true",
		"AIONDB_HA_NODE_ID="+id.String(),
		"AIONDB_HA_PORT="+port,
		"AIONDB_HA_AUTH_TOKEN_FILE="+c.SecretPath(),
		"AIONDB_HA_DATA_DIR="+n.DataDir,
		"AIONDB_HA_API_ADDR="+n.APIAddr,
		"AIONDB_HA_DATA_ADDR="+n.WALAddr,
		"AIONDB_HA_EXIT_WITH_STDIN=1",
	)
	env = append(env, c.PeerSettings(id)...)
	if name := c.cfg.Engine.Name; name != "" {
		env = append(env, "AIONDB_HA_ENGINE="+string(name))
	}
	if environ := c.dialect().environ; environ != nil {
		env = append(env, environ(c)...)
	}
	if n.Witness {
		env = append(env, "AIONDB_HA_WITNESS=true")
	}
	if c.cfg.Engine.Heavy && c.cfg.Layout == (layout.Layout{}) {
		// All servers share a disk and its delays, above all while data is created and copied.
		env = append(env, "AIONDB_HA_HEALTH_CHECK_INTERVAL_MS=100",
			"AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS=500", "AIONDB_HA_ELECTION_TIMEOUT_MS=1200")
	}
	env = append(env, c.cfg.Env...)
	if c.cfg.NodeEnv != nil {
		env = append(env, c.cfg.NodeEnv(n)...)
	}
	return env
}
