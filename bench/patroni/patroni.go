//go:build linux

package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strings"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

// patroniConfig has the lowest ttl, loop_wait and retry_timeout that Patroni accepts. A commit needs one of two
// replicas, as with aiondb-ha. The parameters are those with which aiondb-ha shortens its own failovers.
const patroniConfig = `
scope: bench
name: $name
restapi: {listen: "$api", connect_address: "$api"}
etcd3: {hosts: "$etcd"}
watchdog: {mode: "off"}
bootstrap:
  initdb: [{encoding: UTF8}, no-locale, data-checksums]
  dcs:
    ttl: 20
    loop_wait: 1
    retry_timeout: 3
    primary_start_timeout: $start_timeout
    synchronous_mode: quorum
    synchronous_mode_strict: true
    synchronous_node_count: 1
    postgresql:
      use_pg_rewind: true
      parameters: {wal_keep_size: 512MB}
postgresql:
  listen: "$data"
  connect_address: "$data"
  bin_dir: "$bin"
  data_dir: "$dir/data"
  pgpass: "$dir/pgpass"
  use_unix_socket: true
  basebackup: {checkpoint: fast}
  pg_hba: [local all all trust, host all all all scram-sha-256, host replication all all scram-sha-256]
  authentication:
    superuser: {username: postgres, password: "$password"}
    replication: {username: replicator, password: "$password", sslmode: $sslmode}
  parameters:
    unix_socket_directories: "$dir"
    wal_retrieve_retry_interval: 10ms
    wal_receiver_status_interval: 1s
    wal_receiver_timeout: 5s
    wal_sender_timeout: 5s
    ssl: "$ssl"
    ssl_cert_file: "$dir/server.crt"
    ssl_key_file: "$dir/server.key"
`

func memberName(id protocol.NodeID) string { return "node" + id.String() }

// newPatroni starts etcd and prepares a cluster of Patroni. No fault affects etcd. tls encrypts the WAL.
func newPatroni(o options, tls bool) (_ *cluster, err error) {
	c := &cluster{}
	c.primary, c.switchover = c.patroniPrimary, c.patroniSwitchover
	if c.etcd, err = startEtcd(o); err != nil {
		return nil, err
	}
	var hosts []string
	for _, n := range c.etcd.Nodes() {
		hosts = append(hosts, n.APIAddr)
	}
	command, mkdir := []string{"env", "--chdir=/", o.patroni}, []string{"-d", "-m", "700"}
	if user := postgres.DefaultUser; os.Geteuid() == 0 { // PostgreSQL refuses to run as root
		command = append([]string{"setpriv", "--reuid", user, "--regid", user, "--init-groups", "--pdeathsig", "keep"},
			command...)
		mkdir = append(mkdir, "-o", user)
	}
	password := rand.Text()
	c.Cluster, err = localcluster.New(o.placed(localcluster.Config{Binary: command[0], Args: command[1:],
		Engine: engines.Postgres, NodeEnv: func(n localcluster.Node) []string {
			values := map[string]string{"name": memberName(n.ID), "api": n.APIAddr, "data": n.WALAddr, "bin": o.bin,
				"etcd": strings.Join(hosts, ","), "dir": n.PostgresDir(), "password": password,
				"start_timeout": fmt.Sprint(o.startTimeoutS), "ssl": "off", "sslmode": "disable"}
			if o.net != nil { // the nearest member
				values["etcd"] = c.etcd.Node(n.ID).APIAddr
			}
			if tls {
				values["ssl"], values["sslmode"] = "on", "require"
			}
			return []string{"HOME=" + n.PostgresDir(),
				"PATRONI_CONFIGURATION=" + os.Expand(patroniConfig, func(name string) string { return values[name] })}
		}}))
	if err != nil {
		c.etcd.Shutdown(false)
		return nil, err
	}
	for _, n := range c.Nodes() {
		mkdir = append(mkdir, n.PostgresDir())
	}
	if text, err := exec.Command("install", mkdir...).CombinedOutput(); err != nil { //nolint:gosec // G204: our paths
		c.close(false)
		return nil, fmt.Errorf("create the directories of the servers: %w: %s", err, text)
	}
	for _, n := range c.Nodes() {
		certify := exec.Command("sh", "-c", `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes `+
			`-subj /CN=bench -keyout server.key -out server.crt && chown --reference=. server.*`)
		certify.Dir = n.PostgresDir()
		if text, err := certify.CombinedOutput(); err != nil {
			c.close(false)
			return nil, fmt.Errorf("create a certificate with openssl: %w: %s", err, text)
		}
	}
	return c, nil
}

// startEtcd starts three members with the default settings.
func startEtcd(o options) (*localcluster.Cluster, error) {
	var members []string
	c, err := localcluster.New(o.placed(localcluster.Config{Binary: o.etcd, Args: []string{},
		NodeEnv: func(n localcluster.Node) []string {
			return []string{"ETCD_NAME=" + memberName(n.ID), "ETCD_DATA_DIR=" + n.DataDir,
				"ETCD_LISTEN_CLIENT_URLS=http://" + n.APIAddr, "ETCD_ADVERTISE_CLIENT_URLS=http://" + n.APIAddr,
				"ETCD_LISTEN_PEER_URLS=http://" + n.Addr, "ETCD_INITIAL_ADVERTISE_PEER_URLS=http://" + n.Addr,
				"ETCD_INITIAL_CLUSTER=" + strings.Join(members, ",")}
		}}))
	if err != nil {
		return nil, err
	}
	for _, n := range c.Nodes() {
		members = append(members, memberName(n.ID)+"=http://"+n.Addr)
	}
	if err := c.StartAll(); err != nil {
		c.Shutdown(false)
		return nil, err
	}
	return c, nil
}

func (c *cluster) patroniPrimary(ctx context.Context) (protocol.NodeID, error) {
	answer, err := request(ctx, http.MethodGet, c.Node(1).APIAddr+"/cluster", "")
	if err != nil {
		return 0, err
	}
	var view struct {
		Members []struct{ Name, Role, State string }
	}
	if err := json.Unmarshal(answer, &view); err != nil {
		return 0, err
	}
	leader, standbys := "", 0
	for _, m := range view.Members {
		if m.Role == "leader" && m.State == "running" {
			leader = m.Name
		} else if m.Role == "quorum_standby" && m.State == "streaming" {
			standbys++
		}
	}
	for _, n := range c.Nodes() {
		if memberName(n.ID) == leader && standbys == len(c.Nodes())-1 {
			return n.ID, nil
		}
	}
	return 0, fmt.Errorf("the members are not ready: %v", view.Members)
}

func (c *cluster) patroniSwitchover(ctx context.Context, from, to protocol.NodeID) error {
	_, err := request(ctx, http.MethodPost, c.Node(from).APIAddr+"/switchover",
		fmt.Sprintf(`{"leader": %q, "candidate": %q}`, memberName(from), memberName(to)))
	return err
}

func request(ctx context.Context, method, target, body string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, method, "http://"+target, strings.NewReader(body))
	if err != nil {
		return nil, err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	answer, err := io.ReadAll(resp.Body)
	if err == nil && resp.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s %s: %s: %s", method, target, resp.Status, answer)
	}
	return answer, err
}
