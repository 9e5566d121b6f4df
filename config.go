package ha

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/failover"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/internal/core"
	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/hosts"
	"github.com/aiondb/aiondb-ha/protocol"
)

// Defaults of Config. The timeouts are those that a cluster chooses on near nodes with spare capacity.
const (
	DefaultPort                = 7600
	DefaultHealthCheckInterval = 50 * time.Millisecond
	DefaultHealthCheckTimeout  = 250 * time.Millisecond
	DefaultElectionTimeout     = 600 * time.Millisecond
	DefaultDrainTimeout        = failover.DefaultDrainTimeout
)

// Bounds of Config.
const (
	// MaxNodes bounds the voters. More of them make commits slower, not safer.
	MaxNodes = core.MaxVoters
	// MinHealthCheckTimeout keeps the timeout well above the time of a disk sync.
	MinHealthCheckTimeout = 20 * time.Millisecond
	MaxElectionTimeout    = 10 * time.Minute
	MaxPriority           = 100
	MaxDrainTimeout       = 30 * time.Second
)

// Config configures a node and names the cluster that it belongs to. A zero field means
// its documented default; a field without a default must be set.
type Config struct {
	// NodeID is this node's position in Nodes, counted from 1. With Join, it is an ID that no
	// node of the cluster has had.
	NodeID protocol.NodeID

	// Nodes are the HA addresses, host:port, of all voters of a new cluster including this one,
	// in the same order on every node. At most MaxNodes.
	Nodes []string

	// Join has the HA addresses of some nodes of a running cluster. This node takes part in it
	// when an operator has added it; see Node.AddMember. Set either Nodes or Join.
	Join []string

	// AdvertiseAddr is where other nodes reach the HA port of this one. Default:
	// its entry in Nodes. Required with Join.
	AdvertiseAddr string

	// BindAddr is where the HA port listens, on TCP and UDP. Default:
	// AdvertiseAddr.
	BindAddr string

	// DatabaseAddr is where clients and replicas reach this node's database. Other
	// nodes learn it when this node is promoted. Default: AdvertiseAddr.
	DatabaseAddr string

	// APIAddr is where people reach this node's HTTP API. It is shown in the status
	// of the cluster; the caller serves the API itself, with Node.Handler. Default:
	// none.
	APIAddr string

	// Credentials are the initial credentials of the node.
	Credentials

	// Reload returns the current credentials, or the reason why they are unusable. For the
	// API tokens alone, that reason is in APITokens.Unusable. The
	// node calls it every second and in ReloadCredentials, and replaces what has changed
	// without a restart. Default: the credentials never change.
	Reload func() (Credentials, error) `json:"-"`

	// DataDir holds the state directory, ha/node-N.
	DataDir string

	// FencingTokenPath is the file of the durable floor. Default: fencing.json in
	// the state directory.
	FencingTokenPath string

	// LeaseFile is a file in which the node shows its lease to a database in another
	// process; see package fencing/leasefile. Choose a file system in memory, such as
	// /run. A relative path is in the state directory. Stop the database before
	// changing or removing this setting. Default: none.
	LeaseFile string

	// LeaseMirror receives every change of the node's guard, for a database in this
	// process that is not written in Go. Default: none.
	LeaseMirror fencing.Mirror `json:"-"`

	// Witness makes this node a voter without data. It has no Database, votes in
	// elections and ballots, and never becomes primary. See failover.Witness for
	// what that means for acknowledgements.
	Witness bool

	// Priority is how much this node should be primary, compared with the others, from 0 to
	// MaxPriority. Any node can take over in a failover. When a node with a higher priority has
	// been back for ten seconds, the primary hands over to it. Default: 0.
	Priority int

	// Profile chooses the defaults of the next three durations. Setting it or one of them pins the
	// timeouts of a new cluster, with ProfileDefault for the rest. Later they have no effect; see
	// Node.SetTiming and Node.AutoTiming. Default: the cluster chooses its timeouts.
	Profile Profile

	// HealthCheckInterval is how often the node checks its own database and sends
	// the result to the others. A node that follows a primary checks less often; see
	// docs/operate/timeouts.md. Default: from Profile.
	HealthCheckInterval time.Duration

	// HealthCheckTimeout is how long the leader may be silent before the others
	// replace it: Raft's heartbeat timeout and leader lease. It must be longer than
	// HealthCheckInterval and at least MinHealthCheckTimeout. Default: from Profile.
	HealthCheckTimeout time.Duration

	// ElectionTimeout is how long an election or a ballot may take before it is
	// retried. It must be longer than HealthCheckTimeout and at most
	// MaxElectionTimeout. Default: from Profile.
	ElectionTimeout time.Duration

	// DrainTimeout is how long proxies and open transactions may delay a planned end of this
	// primary's sessions, at most MaxDrainTimeout. Default: DefaultDrainTimeout.
	DrainTimeout time.Duration

	// MaxFailoverLag is how many LSNs a node may be behind the last known position
	// of the primary and still be promoted. Default: 0, no limit.
	MaxFailoverLag uint64

	// Version is shown in the status of the cluster. Default: "dev".
	Version string

	// Engine tells proxies the kind of the database, such as "postgres". Default: none.
	Engine string

	// Logger receives the log. Default: no log.
	Logger hclog.Logger

	// The next six fields count as part of Credentials. A value replaces the one there and a list extends it,
	// with a warning. Reading one does not read Credentials; see docs/operate/upgrading.md.

	// Deprecated: Use Credentials.Secret.
	Secret Secret `json:"-"`
	// Deprecated: Use Credentials.OtherSecrets.
	OtherSecrets []Secret `json:"-"`
	// Deprecated: Use Credentials.CA.
	CA []byte `json:"-"`
	// Deprecated: Use Credentials.Certificate.
	Certificate []byte `json:"-"`
	// Deprecated: Use Credentials.Key.
	Key Secret `json:"-"`
	// Deprecated: Use Credentials.API.
	API APITokens `json:"-"`

	// APICertificate reports for Status when the API's certificate ends, and why a newer one is not used.
	// It must not block.
	//
	// Deprecated: Let the node manage the certificate, with Prepared.TLSListener.
	APICertificate func() (notAfter time.Time, fault string) `json:"-"`
}

// FieldError is one fault that Config.Validate found.
type FieldError struct {
	Field string // the name of a field of Config or Credentials, such as "NodeID"
	Err   error  // the problem and the remedy
}

func (e *FieldError) Error() string { return e.Field + ": " + e.Err.Error() }

// Unwrap returns the reason.
func (e *FieldError) Unwrap() error { return e.Err }

// withDefaults returns c with the defaults in place of zero values.
func (c Config) withDefaults() Config {
	if c.AdvertiseAddr == "" && c.NodeID >= 1 && uint64(c.NodeID) <= uint64(len(c.Nodes)) {
		c.AdvertiseAddr = c.Nodes[c.NodeID-1]
	}
	if c.BindAddr == "" {
		c.BindAddr = c.AdvertiseAddr
	}
	if c.DatabaseAddr == "" {
		c.DatabaseAddr = c.AdvertiseAddr
	}
	interval, timeout, election, _ := c.Profile.Times()
	if c.HealthCheckInterval == 0 {
		c.HealthCheckInterval = interval
	}
	if c.HealthCheckTimeout == 0 {
		c.HealthCheckTimeout = timeout
	}
	if c.ElectionTimeout == 0 {
		c.ElectionTimeout = election
	}
	if c.FencingTokenPath == "" && c.DataDir != "" {
		c.FencingTokenPath = filepath.Join(c.StateDir(), "fencing.json")
	}
	if c.LeaseFile != "" && !filepath.IsAbs(c.LeaseFile) && c.DataDir != "" {
		c.LeaseFile = filepath.Join(c.StateDir(), c.LeaseFile)
	}
	if c.Version == "" {
		c.Version = "dev"
	}
	if c.Logger == nil {
		c.Logger = hclog.NewNullLogger()
	}
	return c
}

// StateDir returns the directory of this node's log, Raft state and floor.
func (c Config) StateDir() string {
	return filepath.Join(c.DataDir, "ha", "node-"+c.NodeID.String())
}

// Validate reports everything that is wrong with c as joined FieldErrors. It
// checks fields that are not set by their defaults. The error contains no secret.
func (c Config) Validate() error {
	var faults []error
	fault := func(field, format string, args ...any) {
		faults = append(faults, &FieldError{field, fmt.Errorf(format, args...)})
	}
	c.validateNodes(fault)
	c.validateAddresses(fault)
	credentials.Set(c.folded().Credentials).Check(func(field string, err error) { fault(field, "%w", err) })
	if c.Priority < 0 || c.Priority > MaxPriority {
		fault("Priority", "%d: want 0 to %d", c.Priority, MaxPriority)
	}
	if c.DrainTimeout < 0 || c.DrainTimeout > MaxDrainTimeout {
		fault("DrainTimeout", "%s: want at most %s", c.DrainTimeout, MaxDrainTimeout)
	}
	if c.DataDir == "" {
		fault("DataDir", "missing: set the directory that holds this node's state")
	}
	c.validateTimes(fault)
	return errors.Join(faults...)
}

// report records a fault in a field.
type report func(field, format string, args ...any)

func (c Config) validateNodes(fault report) {
	if len(c.Join) > 0 {
		c.validateJoin(fault)
		return
	}
	switch n := len(c.Nodes); {
	case n == 0:
		fault("Nodes", "missing: list the HA addresses of all nodes including this one, such as 10.0.0.1:7600")
	case n > MaxNodes:
		fault("Nodes", "%d nodes: at most %d can vote", n, MaxNodes)
	}
	for i, addr := range c.Nodes {
		if err := checkDialable(addr); err != nil {
			fault("Nodes", "node %d: %w", i+1, err)
		}
		if first := slices.Index(c.Nodes, addr); first < i {
			fault("Nodes", "nodes %d and %d are both %s: every node needs its own address", first+1, i+1, addr)
		}
	}
	switch {
	case c.NodeID == 0:
		fault("NodeID", "missing: set this node's position in the list of nodes, counted from 1")
	case len(c.Nodes) > 0 && uint64(c.NodeID) > uint64(len(c.Nodes)):
		fault("NodeID", "there is no node %d in the list of %d: set this node's position in it, counted from 1",
			c.NodeID, len(c.Nodes))
	}
}

func (c Config) validateJoin(fault report) {
	if len(c.Nodes) > 0 {
		fault("Join", "the list of nodes is set too: it is for the first nodes of a new cluster; unset one")
	}
	for _, addr := range c.Join {
		if err := checkDialable(addr); err != nil {
			fault("Join", "%w", err)
		}
	}
	if c.AdvertiseAddr == "" {
		fault("AdvertiseAddr", "missing: set the address, host:port, at which the other nodes reach this one")
	}
	if c.NodeID == 0 {
		fault("NodeID", "missing: set an ID that no node of the cluster has had")
	}
}

func (c Config) validateAddresses(fault report) {
	if c.AdvertiseAddr != "" {
		if err := checkDialable(c.AdvertiseAddr); err != nil {
			fault("AdvertiseAddr", "%w", err)
		}
	}
	if err := c.checkReachable(); err != nil {
		fault("AdvertiseAddr", "%w", err)
	}
	for _, a := range []struct{ field, addr string }{{"BindAddr", c.BindAddr}, {"DatabaseAddr", c.DatabaseAddr}} {
		if _, _, err := net.SplitHostPort(a.addr); err != nil && a.addr != "" {
			fault(a.field, "%q is not an address: want host:port", a.addr)
		}
	}
	if n := len(c.DatabaseAddr); n > protocol.MaxAddrLen {
		fault("DatabaseAddr", "%d bytes: at most %d are allowed", n, protocol.MaxAddrLen)
	}
}

func (c Config) validateTimes(fault report) {
	if _, _, _, known := c.Profile.Times(); !known {
		fault("Profile", "there is no profile %q: choose one of %q", c.Profile, Profiles())
		return // the defaults are unknown
	}
	c = c.withDefaults()
	if c.HealthCheckInterval <= 0 {
		fault("HealthCheckInterval", "%s: must be positive", c.HealthCheckInterval)
	}
	if c.HealthCheckTimeout < MinHealthCheckTimeout {
		fault("HealthCheckTimeout", "%s is too short, a slow disk would look like a dead node: set at least %s",
			c.HealthCheckTimeout, MinHealthCheckTimeout)
	}
	if c.HealthCheckTimeout <= c.HealthCheckInterval {
		fault("HealthCheckTimeout",
			"%s must be longer than the health check interval, %s: otherwise one late answer is a failure",
			c.HealthCheckTimeout, c.HealthCheckInterval)
	}
	if c.ElectionTimeout <= c.HealthCheckTimeout {
		fault("ElectionTimeout", "%s must be longer than the health check timeout, %s: otherwise no election finishes",
			c.ElectionTimeout, c.HealthCheckTimeout)
	}
	if c.ElectionTimeout > MaxElectionTimeout {
		fault("ElectionTimeout", "%s: at most %s", c.ElectionTimeout, MaxElectionTimeout)
	}
}

// checkDialable rejects an address that other nodes cannot dial.
func checkDialable(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil || host == "" {
		return fmt.Errorf("%q is not an address: want host:port", addr)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("%q: the port must be a number from 1 to 65535", addr)
	}
	if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
		return fmt.Errorf("%s means all interfaces of a machine, which other nodes cannot dial: "+
			"set the address by which they reach it", addr)
	}
	return nil
}

// checkReachable rejects a loopback advertise address if any other node is on
// another machine: that node would dial itself. It also rejects a link-local one.
func (c Config) checkReachable() error {
	advertised := c.withDefaults().AdvertiseAddr
	if at, err := netip.ParseAddrPort(advertised); err == nil && hosts.NeedsZone(at.Addr()) {
		return fmt.Errorf("%s is link-local or has a zone, which means nothing on other machines: give this machine a "+
			"global or a unique local address (fd00::/8), and set that", advertised)
	}
	if !isLoopback(advertised) {
		return nil
	}
	for _, peer := range c.peers() {
		if checkDialable(peer) == nil && !isLoopback(peer) {
			return fmt.Errorf("%s is reachable only on this machine, but another node is at %s: "+
				"set an address that this node can reach", advertised, peer)
		}
	}
	return nil
}

// peers returns the configured addresses of other nodes.
func (c Config) peers() []string {
	peers := slices.Clone(c.Join)
	for i, addr := range c.Nodes {
		if protocol.NodeID(i+1) != c.NodeID {
			peers = append(peers, addr)
		}
	}
	return slices.DeleteFunc(peers, func(addr string) bool { return addr == c.AdvertiseAddr })
}

func isLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return false
	}
	ip := net.ParseIP(host)
	return host == "localhost" || ip != nil && ip.IsLoopback()
}

// Profile is a set of defaults for the three durations that determine how fast a
// failover is. Durations that are set take precedence.
type Profile string

// The profiles.
const (
	// ProfileDefault pins the timeouts that a cluster chooses by itself on near nodes
	// with spare capacity.
	ProfileDefault Profile = "default"
	// ProfileFast is for nodes in one rack, with disks that sync within a few
	// milliseconds and idle processors.
	ProfileFast Profile = "fast"
	// ProfileCalm is for machines that are often busy, for slow disks, and for databases
	// whose failover is expensive.
	ProfileCalm Profile = "calm"
)

// Profiles returns the names of all profiles.
func Profiles() []Profile { return []Profile{ProfileDefault, ProfileFast, ProfileCalm} }

// Times returns the health check interval, the health check timeout and the
// election timeout of a profile; ok is false if the profile does not exist.
func (p Profile) Times() (interval, timeout, election time.Duration, ok bool) {
	switch p {
	case ProfileDefault, "":
		return DefaultHealthCheckInterval, DefaultHealthCheckTimeout, DefaultElectionTimeout, true
	case ProfileFast:
		return 10 * time.Millisecond, 40 * time.Millisecond, 120 * time.Millisecond, true
	case ProfileCalm:
		return 200 * time.Millisecond, time.Second, 2400 * time.Millisecond, true
	}
	return 0, 0, 0, false
}

// Credentials are the secrets, certificates and tokens of a node. All but the
// certificates can be added, removed and replaced while the node runs, and certificates
// can be replaced; docs/operate/security.md has the order of steps.
type Credentials struct {
	// Secret is the cluster secret: at least protocol.MinSecretLen random bytes,
	// the same on all nodes. Nodes derive from it every key they use among each
	// other. Required.
	Secret Secret

	// OtherSecrets are accepted from other nodes but not used for sending: the next
	// or the previous secret during a rotation.
	OtherSecrets []Secret

	// CA, Certificate and Key, all PEM, replace the TLS key derived from the secret.
	// Set all three or none. CA holds the authorities that sign the nodes of this
	// cluster and nothing else. Certificate is this node's, followed by its chain; it
	// names the node by the URI aiondb-ha://node/ID.
	CA          []byte
	Certificate []byte
	Key         Secret

	// API has the tokens of the HTTP API. Default: clients on this machine need
	// none, and others are rejected.
	API APITokens
}

// Secret is a byte string that no formatting verb or encoder prints.
type Secret = protocol.Secret

// NewSecret returns a Secret that holds a copy of raw.
func NewSecret(raw []byte) Secret { return protocol.NewSecret(raw) }

// APITokens are the tokens that the HTTP API accepts, besides those derived from
// the cluster secret (aiondb-ha token --api). Admin tokens may do everything,
// Read tokens may change nothing. If any is set, or Required, clients on this
// machine need a token too. Clients on other machines always need one, and TLS.
type APITokens = credentials.Tokens
