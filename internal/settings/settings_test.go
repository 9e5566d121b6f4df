package settings

import (
	"flag"
	"io"
	"net"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/credentials/pki"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	secretA = "0123456789abcdef0123456789abcdef"
	secretB = "fedcba9876543210fedcba9876543210"

	tokenA = "token-a-0123456789abcdef0123456789"
	tokenB = "token-b-0123456789abcdef0123456789"
	tokenC = "token-c-0123456789abcdef0123456789"
)

// environment returns valid settings with changes; "" unsets a variable.
func environment(changes ...string) []string {
	vars := map[string]string{
		"AIONDB_HA_NODE_ID":       "2",
		"AIONDB_HA_CLUSTER_NODES": "127.0.0.1:7600, 127.0.0.1:7601,,127.0.0.1:7602,",
		"AIONDB_HA_AUTH_TOKEN":    secretA,
		"AIONDB_HA_DATA_DIR":      "/data",
	}
	for i := 0; i+1 < len(changes); i += 2 {
		vars["AIONDB_HA_"+changes[i]] = changes[i+1]
	}
	environ := []string{"PATH=/bin"}
	for name, v := range vars {
		environ = append(environ, name+"="+v)
	}
	return environ
}

func load(t *testing.T, environ []string, args ...string) (Settings, error) {
	t.Helper()
	fs := flag.NewFlagSet("serve", flag.ContinueOnError)
	fs.SetOutput(io.Discard)
	flags := Register(fs)
	if err := fs.Parse(args); err != nil {
		t.Fatalf("flags: %v", err)
	}
	return Load(flags, environ)
}

func file(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// apiPair writes a certificate and its private key for the API.
func apiPair(t *testing.T) (certFile, keyFile string) {
	t.Helper()
	pair, err := pki.NewCA("test", time.Hour)
	if err != nil {
		t.Fatal(err)
	}
	return file(t, string(pair.Cert)), file(t, string(pair.Key))
}

func TestDefaults(t *testing.T) {
	s, err := load(t, environment())
	if err != nil {
		t.Fatal(err)
	}
	want := Settings{
		Enabled: true,
		Node: ha.Config{
			NodeID:      2,
			Nodes:       []string{"127.0.0.1:7600", "127.0.0.1:7601", "127.0.0.1:7602"},
			BindAddr:    "127.0.0.1:7601",
			Credentials: ha.Credentials{Secret: protocol.NewSecret(secretA)},
			DataDir:     "/data",
		},
		Engine:   EngineDemo,
		APIAddr:  "127.0.0.1:7701",
		DataAddr: "127.0.0.1:7801",
		LogLevel: hclog.Info,
	}
	if s.Node.Reload == nil {
		t.Error("Reload is not set")
	}
	s.Node.Reload = nil // functions cannot be compared
	if !reflect.DeepEqual(s, want) {
		t.Errorf("got  %+v\nwant %+v", s, want)
	}
}

func TestEverythingSet(t *testing.T) {
	readToken := file(t, tokenC+"\n")
	cert, key := apiPair(t)
	config := file(t, `{
		"node_id": 3, "cluster_nodes": ["10.0.0.1:7600", "10.0.0.2:7600", "10.0.0.3:7600"],
		"auth_token": "`+secretA+`", "auth_token_next": "`+secretB+`", "data_dir": "/d", "port": "7777",
		"bind_addr": "0.0.0.0", "advertise_addr": "10.9.9.9:7700", "api_addr": ":8080", "api_token": "`+tokenA+` `+tokenB+`",
		"api_read_token_file": "`+readToken+`", "api_require_token": true,
		"api_tls_cert": "`+cert+`", "api_tls_key": "`+key+`", "data_addr": "10.0.0.3:0",
		"election_timeout_ms": 900, "health_check_timeout_ms": 300, "health_check_interval_ms": 20,
		"max_failover_lag": 18446744073709551615, "fencing_token_path": "/f/fencing.json",
		"lease_file": "/run/lease", "log_level": "debug", "enabled": true,
		"engine": "Postgres", "pg_bin": "/usr/pgsql/bin", "pg_user": "pg"}`)
	s, err := load(t, nil, "--config", config)
	if err != nil {
		t.Fatal(err)
	}
	want := Settings{
		Enabled: true,
		Node: ha.Config{
			NodeID:        3,
			Nodes:         []string{"10.0.0.1:7600", "10.0.0.2:7600", "10.0.0.3:7600"},
			AdvertiseAddr: "10.9.9.9:7700",
			BindAddr:      "0.0.0.0:7777",
			Credentials: ha.Credentials{
				Secret:       protocol.NewSecret(secretA),
				OtherSecrets: []protocol.Secret{protocol.NewSecret(secretB)},
				API: ha.APITokens{
					Admin:    []protocol.Secret{protocol.NewSecret(tokenA), protocol.NewSecret(tokenB)},
					Read:     []protocol.Secret{protocol.NewSecret(tokenC)},
					Required: true,
				},
			},
			DataDir:             "/d",
			FencingTokenPath:    "/f/fencing.json",
			LeaseFile:           "/run/lease",
			HealthCheckInterval: 20 * time.Millisecond,
			HealthCheckTimeout:  300 * time.Millisecond,
			ElectionTimeout:     900 * time.Millisecond,
			MaxFailoverLag:      1<<64 - 1,
		},
		Engine:     EnginePostgres,
		PGBin:      "/usr/pgsql/bin",
		PGUser:     "pg",
		APITLS:     true,
		APIAddrSet: true,
		APICert:    cert,
		APIKey:     key,
		APIAddr:    "0.0.0.0:8080",
		DataAddr:   "10.0.0.3:0",
		LogLevel:   hclog.Debug,
	}
	if s.Node.Reload == nil {
		t.Error("Reload is not set")
	}
	s.Node.Reload = nil // functions cannot be compared
	if !reflect.DeepEqual(s, want) {
		t.Errorf("got  %+v\nwant %+v", s, want)
	}
	for actual, advertised := range map[string]string{"0.0.0.0:8080": "10.9.9.9:8080", "[::]:8080": "10.9.9.9:8080",
		":8080": "10.9.9.9:8080", "10.0.0.3:41": "10.0.0.3:41", "127.0.0.1:5": "127.0.0.1:5"} {
		addr, err := net.ResolveTCPAddr("tcp", actual)
		if err != nil {
			t.Fatal(err)
		}
		if got := s.Advertise(addr); got != advertised {
			t.Errorf("Advertise(%s) = %s, want %s", actual, got, advertised)
		}
	}
}

func TestPrecedence(t *testing.T) {
	inFile := file(t, `{"data_dir": "/file", "log_level": "warn", "max_failover_lag": 5, "auth_token": "`+secretB+`"}`)
	tokenFile := file(t, secretA+"\n")
	s, err := load(t, environment("DATA_DIR", "/env", "LOG_LEVEL", "  ", "AUTH_TOKEN", secretB, "CONFIG", "/nowhere"),
		"--config", inFile, "--data-dir", "/flag", "--auth-token-file", tokenFile)
	if err != nil {
		t.Fatal(err)
	}
	if s.Node.DataDir != "/flag" || s.LogLevel != hclog.Warn || s.Node.MaxFailoverLag != 5 ||
		string(s.Node.Credentials.Secret.Bytes()) != secretA {
		t.Errorf("got %s %s %d %q", s.Node.DataDir, s.LogLevel, s.Node.MaxFailoverLag, s.Node.Credentials.Secret.Bytes())
	}
	// The environment takes precedence over the file, and the text in a variable
	// over a file named in the config file.
	inFile = file(t, `{"data_dir": "/file", "auth_token_file": "/nowhere"}`)
	s, err = load(t, environment("DATA_DIR", "/env", "AUTH_TOKEN", " "+secretB+"\n"), "--config", inFile)
	if err != nil {
		t.Fatal(err)
	}
	if s.Node.DataDir != "/env" || string(s.Node.Credentials.Secret.Bytes()) != secretB {
		t.Errorf("got %s %q", s.Node.DataDir, s.Node.Credentials.Secret.Bytes())
	}
}

func TestSwitchedOff(t *testing.T) {
	s, err := load(t, []string{"AIONDB_HA_ENABLED=false", "AIONDB_HA_NODE_ID=0"})
	if err != nil || s.Enabled {
		t.Errorf("enabled %v, %v: a disabled node needs no settings", s.Enabled, err)
	}
	if s, err = load(t, environment("ENABLED", "false"), "--enabled"); err != nil || !s.Enabled {
		t.Errorf("enabled %v, %v: the flag takes precedence over the environment", s.Enabled, err)
	}
}

func TestFaults(t *testing.T) {
	world := file(t, secretA)
	if err := os.Chmod(world, 0o644); err != nil {
		t.Fatal(err)
	}
	worldConfig := file(t, `{"auth_token": "`+secretA+`"}`)
	if err := os.Chmod(worldConfig, 0o644); err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	cert, key := apiPair(t)
	for _, c := range []struct {
		name    string
		changes []string
		args    []string
		want    []string // each is part of a different line, and there are no other lines
	}{
		{"nothing set", []string{"NODE_ID", "", "CLUSTER_NODES", "", "AUTH_TOKEN", "", "DATA_DIR", ""}, nil,
			[]string{"AIONDB_HA_CLUSTER_NODES: missing", "AIONDB_HA_NODE_ID: missing",
				"AIONDB_HA_AUTH_TOKEN_FILE: the cluster secret is missing", "AIONDB_HA_DATA_DIR: missing"}},
		{"node ID 0", []string{"NODE_ID", "0"}, nil, []string{`AIONDB_HA_NODE_ID: "0" is not an integer of at least 1`}},
		{"node ID above the list", []string{"NODE_ID", "4"}, nil,
			[]string{"AIONDB_HA_NODE_ID: there is no node 4 in the list of 3"}},
		{"node ID in words", nil, []string{"--node-id", "two"}, []string{`--node-id: "two" is not`}},
		{"node ID huge", nil, []string{"--node-id", "99999999999999999999"}, []string{"--node-id"}},
		{"too many nodes", []string{"CLUSTER_NODES", manyNodes(16)}, nil, []string{"at most 15 can vote"}},
		{"a node without port", []string{"CLUSTER_NODES", "127.0.0.1:1,127.0.0.1:2,127.0.0.1"}, nil,
			[]string{"node 3: \"127.0.0.1\" is not an address"}},
		{"a node with port 0", []string{"CLUSTER_NODES", "127.0.0.1:1,127.0.0.1:2,127.0.0.1:0"}, nil,
			[]string{"node 3: \"127.0.0.1:0\": the port"}},
		{"a node everywhere", []string{"CLUSTER_NODES", "127.0.0.1:1,127.0.0.1:2,0.0.0.0:3"}, nil,
			[]string{"node 3: 0.0.0.0:3 means all interfaces"}},
		{"a node twice", []string{"CLUSTER_NODES", "127.0.0.1:1,127.0.0.1:2,127.0.0.1:1"}, nil,
			[]string{"nodes 1 and 3 are both 127.0.0.1:1"}},
		{"loopback beside others", []string{"CLUSTER_NODES", "10.0.0.1:1,127.0.0.1:2"}, nil,
			[]string{"AIONDB_HA_ADVERTISE_ADDR: 127.0.0.1:2 is reachable only on this machine, " +
				"but another node is at 10.0.0.1:1"}},
		{"list and join", []string{"JOIN", "10.0.0.1:1", "ADVERTISE_ADDR", "10.0.0.4:1"}, nil,
			[]string{"AIONDB_HA_JOIN: the list of nodes is set too"}},
		{"join without an address", []string{"CLUSTER_NODES", "", "JOIN", "10.0.0.1"}, nil,
			[]string{"AIONDB_HA_JOIN: \"10.0.0.1\" is not an address", "AIONDB_HA_ADVERTISE_ADDR: missing"}},
		{"advertise everything", []string{"ADVERTISE_ADDR", "[::]:7600"}, nil,
			[]string{"AIONDB_HA_ADVERTISE_ADDR: [::]:7600 means all interfaces"}},
		{"short token", []string{"AUTH_TOKEN", "hidden"}, nil,
			[]string{"AIONDB_HA_AUTH_TOKEN: the cluster secret has 6 bytes and needs at least 32"}},
		{"short next token", []string{"AUTH_TOKEN_NEXT", "hidden"}, nil,
			[]string{"AIONDB_HA_AUTH_TOKEN_NEXT: the cluster secret has 6 bytes"}},
		{"token and file", []string{"AUTH_TOKEN_FILE", world}, nil,
			[]string{"AIONDB_HA_AUTH_TOKEN and AIONDB_HA_AUTH_TOKEN_FILE are both set: unset one"}},
		{"token file for all", nil, []string{"--auth-token-file", world},
			[]string{"--auth-token-file: every user of this machine can access"}},
		{"token file missing", nil, []string{"--auth-token-file", filepath.Join(dir, "none")},
			[]string{"--auth-token-file: the file cannot be opened (no such file or directory): set the path of the file, " +
				"or create it on one node (aiondb-ha token -o FILE)"}},
		{"token file a directory", nil, []string{"--auth-token-file", dir}, []string{"is not a regular file"}},
		{"config for all, with a secret", []string{"AUTH_TOKEN", "", "CONFIG", worldConfig}, nil,
			[]string{"contains a secret: every user"}},
		{"no port", []string{"PORT", "70000"}, nil, []string{`AIONDB_HA_PORT: "70000" is not an integer from 1 to 65535`}},
		{"bind without sense", []string{"BIND_ADDR", "a:b:c"}, nil,
			[]string{`AIONDB_HA_BIND_ADDR: "a:b:c" is not an address`}},
		{"bind port 0", []string{"BIND_ADDR", "127.0.0.1:0"}, nil, []string{"AIONDB_HA_BIND_ADDR"}},
		{"two ports", []string{"BIND_ADDR", "127.0.0.1:5", "PORT", "6"}, nil,
			[]string{"AIONDB_HA_BIND_ADDR: port 5 contradicts AIONDB_HA_PORT, 6"}},
		{"API without port", nil, []string{"--api-addr", "127.0.0.1"}, []string{`--api-addr: "127.0.0.1" is not an address`}},
		{"API with a wrong port", nil, []string{"--api-addr", "127.0.0.1:http"}, []string{"--api-addr"}},
		{"API and data together", nil, []string{"--api-addr", "127.0.0.1:9", "--data-addr", "127.0.0.1:9"},
			[]string{"--data-addr: the API listens at 127.0.0.1:9 too"}},
		{"no room for ports", []string{"PORT", "65500"}, nil,
			[]string{"AIONDB_HA_API_ADDR: missing: its default is HA port 65500 + 100", "AIONDB_HA_DATA_ADDR: missing"}},
		{"timeout not above interval", []string{"HEALTH_CHECK_INTERVAL_MS", "250"}, nil,
			[]string{"AIONDB_HA_HEALTH_CHECK_TIMEOUT_MS: 250ms must be longer than the health check interval, 250ms"}},
		{"election not above timeout", []string{"ELECTION_TIMEOUT_MS", "250"}, nil,
			[]string{"AIONDB_HA_ELECTION_TIMEOUT_MS: 250ms must be longer than the health check timeout, 250ms"}},
		{"timeout too short", []string{"HEALTH_CHECK_TIMEOUT_MS", "10", "HEALTH_CHECK_INTERVAL_MS", "5"}, nil,
			[]string{"10ms is too short"}},
		{"too long a time", []string{"ELECTION_TIMEOUT_MS", "1h"}, nil,
			[]string{`AIONDB_HA_ELECTION_TIMEOUT_MS: "1h" is not a whole number of milliseconds from 1 to 600000`}},
		{"a negative lag", []string{"MAX_FAILOVER_LAG", "-1"}, nil, []string{"AIONDB_HA_MAX_FAILOVER_LAG"}},
		{"no level", []string{"LOG_LEVEL", "loud"}, nil, []string{`there is no level "loud"`}},
		{"neither on nor off", []string{"ENABLED", "maybe"}, nil,
			[]string{`AIONDB_HA_ENABLED: "maybe" is neither true nor false`}},
		{"config missing", nil, []string{"--config", filepath.Join(dir, "none.json")},
			[]string{"--config: the config file cannot be read"}},
		{"config no object", nil, []string{"--config", file(t, `[1]`)}, []string{"is not a JSON object"}},
		{"config cut off", nil, []string{"--config", file(t, `{"port": 7600`)}, []string{"the closing } is missing"}},
		{"config with a tail", nil, []string{"--config", file(t, `{} {}`)}, []string{"after the closing }"}},
		{"config broken", nil, []string{"--config", file(t, `{"port": 7600,,}`)}, []string{"fix the JSON"}},
		{"config with an object", nil, []string{"--config", file(t, `{"port": {}}`)}, []string{`"port" must be a string`}},
		{"config with a mixed list", nil, []string{"--config", file(t, `{"cluster_nodes": ["a:1", 2]}`)},
			[]string{`"cluster_nodes" must be a string`}},
		{"config key twice", nil, []string{"--config", file(t, `{"port": 7600, "port": 7601}`)},
			[]string{`"port" is set twice`}},
		{"config key misspelt", nil, []string{"--config", file(t, `{"cluster_node": "a:1"}`)},
			[]string{`unknown setting "cluster_node": did you mean cluster_nodes?`}},
		{"config key from nowhere", nil, []string{"--config", file(t, `{"zzzzzzzzzzzz": 1}`)},
			[]string{`unknown setting "zzzzzzzzzzzz": ` + "`aiondb-ha help serve` lists"}},
		{"public API, no token", []string{"API_ADDR", "0.0.0.0:7700"}, nil,
			[]string{"AIONDB_HA_API_ADDR: other machines reach 0.0.0.0:7700, and need no token: set AIONDB_HA_API_TOKEN_FILE"}},
		{"public API by name, no token", []string{"API_ADDR", "db1.example.com:7700"}, nil, []string{"and need no token"}},
		{"public API, token not required", []string{"API_ADDR", "10.0.0.1:1", "API_TOKEN", tokenA, "API_REQUIRE_TOKEN",
			"no"}, nil, []string{"AIONDB_HA_API_REQUIRE_TOKEN: other machines reach 10.0.0.1:1, so tokens are always required"}},
		{"public API, no TLS", []string{"API_ADDR", ":7700", "API_TOKEN", tokenA, "API_TLS", "off"}, nil,
			[]string{"AIONDB_HA_API_TLS: other machines reach 0.0.0.0:7700, and would send their tokens unencrypted"}},
		{"a token not required", []string{"API_TOKEN", tokenA, "API_REQUIRE_TOKEN", "false"}, nil,
			[]string{"AIONDB_HA_API_REQUIRE_TOKEN: tokens are not required, but one is set"}},
		{"a short API token", []string{"API_TOKEN", "hidden"}, nil,
			[]string{"AIONDB_HA_API_TOKEN: token 1: want 32 to 512"}},
		{"an API token that no header takes", []string{"API_TOKEN", secretB + "\xff"}, nil, []string{"token 1"}},
		{"the secret as API token", []string{"API_TOKEN", secretA}, nil,
			[]string{"admin token 1 is also the cluster secret"}},
		{"one token for both", []string{"API_TOKEN", tokenA, "API_READ_TOKEN", tokenA}, nil,
			[]string{"read token 1 is also the cluster secret or another token"}},
		{"too many tokens", []string{"API_READ_TOKEN", tokens(65)}, nil,
			[]string{"65 read tokens: at most 64"}},
		{"API token file for all", nil, []string{"--api-token-file", world},
			[]string{"--api-token-file: every user of this machine can access"}},
		{"API token file empty", nil, []string{"--api-read-token-file", file(t, "\n")},
			[]string{"--api-read-token-file: there is no token in it"}},
		{"a certificate without key", []string{"API_TLS_CERT", "/c"}, nil,
			[]string{"AIONDB_HA_API_TLS_KEY: missing: set the private key of the certificate in AIONDB_HA_API_TLS_CERT"}},
		{"a key without certificate", []string{"API_TLS_KEY", "/c"}, nil,
			[]string{"AIONDB_HA_API_TLS_CERT: missing: set the certificate of the private key in AIONDB_HA_API_TLS_KEY"}},
		{"a key for all", []string{"API_TLS_CERT", world, "API_TLS_KEY", world}, nil,
			[]string{"AIONDB_HA_API_TLS_KEY: read the API's private key: every user of this machine"}},
		{"a certificate without TLS", []string{"API_TLS_CERT", cert, "API_TLS_KEY", key, "API_TLS", "off"}, nil,
			[]string{"AIONDB_HA_API_TLS: TLS is off, but AIONDB_HA_API_TLS_CERT sets a certificate"}},
		{"many at once", []string{"NODE_ID", "9", "AUTH_TOKEN", "short", "LOG_LEVEL", "loud", "ELECTION_TIMEOUT_MS",
			"1"}, nil, []string{"loud", "no node 9", "5 bytes", "ELECTION_TIMEOUT_MS"}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if strings.Contains(c.name, "for all") && runtime.GOOS == "windows" {
				t.Skip("no file modes here")
			}
			_, err := load(t, environment(c.changes...), c.args...)
			if err == nil {
				t.Fatal("no fault found")
			}
			lines := strings.Split(err.Error(), "\n")
			for _, want := range c.want {
				if !strings.Contains(err.Error(), want) {
					t.Errorf("no line contains %q", want)
				}
			}
			if len(lines) != len(c.want) {
				t.Errorf("%d lines, want %d", len(lines), len(c.want))
			}
			if t.Failed() {
				t.Logf("got:\n%v", err)
			}
			if strings.Contains(err.Error(), secretA) || strings.Contains(err.Error(), "hidden") {
				t.Errorf("a secret in an error: %v", err)
			}
		})
	}
}

func manyNodes(n int) string {
	var nodes []string
	for i := range n {
		nodes = append(nodes, net.JoinHostPort("127.0.0.1", string(rune('1'+i%9))+string(rune('0'+i/9))))
	}
	return strings.Join(nodes, ",")
}

func TestSecretsAreRejectedAsFlags(t *testing.T) {
	for _, name := range []string{"--auth-token", "--auth-token-next", "--api-token", "--api-read-token"} {
		fs := flag.NewFlagSet("serve", flag.ContinueOnError)
		fs.SetOutput(io.Discard)
		flags := Register(fs)
		if err := fs.Parse([]string{name, secretA}); err != nil {
			t.Errorf("%s: package flag writes the value into its error: %v", name, err)
		}
		err := flags.Err()
		if err == nil || !strings.Contains(err.Error(), name+"-file FILE") || strings.Contains(err.Error(), secretA) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestUnknownVariables(t *testing.T) {
	s, err := load(t, environment("NODEID", "3", "EXIT_WITH_STDIN", "1", "ALGORITHM", "raft", "API_CA", "ca.pem"))
	if err != nil {
		t.Fatal(err)
	}
	want := []string{"AIONDB_HA_NODEID is not a setting: did you mean AIONDB_HA_NODE_ID?"}
	if !reflect.DeepEqual(s.Warnings, want) {
		t.Errorf("warnings %q, want %q", s.Warnings, want)
	}
}

func TestBindAddress(t *testing.T) {
	for _, c := range []struct{ bind, port, want, api, data string }{
		{"", "", "127.0.0.1:7601", "127.0.0.1:7701", "127.0.0.1:7801"},
		{"", "9000", "127.0.0.1:9000", "127.0.0.1:9100", "127.0.0.1:9200"},
		{"0.0.0.0", "", "0.0.0.0:7601", "127.0.0.1:7701", "0.0.0.0:7801"},
		{"::", "", "[::]:7601", "127.0.0.1:7701", "[::]:7801"},
		{":9000", "", "0.0.0.0:9000", "127.0.0.1:9100", "0.0.0.0:9200"},
		{"[::1]:9000", "9000", "[::1]:9000", "127.0.0.1:9100", "[::1]:9200"},
		{"db1.example.com", "", "db1.example.com:7601", "127.0.0.1:7701", "db1.example.com:7801"},
	} {
		s, err := load(t, environment("BIND_ADDR", c.bind, "PORT", c.port))
		if err != nil || s.Node.BindAddr != c.want || s.APIAddr != c.api || s.DataAddr != c.data {
			t.Errorf("bind %q port %q: %s %s %s, %v; want %s %s %s", c.bind, c.port, s.Node.BindAddr, s.APIAddr, s.DataAddr,
				err, c.want, c.api, c.data)
		}
	}
}

func TestNearest(t *testing.T) {
	names := []string{"status", "switchover", "serve", "shards"}
	for name, want := range map[string]string{"statsu": "status", "switch-over": "switchover", "serv": "serve",
		"shard": "shards", "xyzzy": "", "": ""} {
		if got := Nearest(name, names); got != want {
			t.Errorf("Nearest(%q) = %q, want %q", name, got, want)
		}
	}
}

func TestAPIDefaults(t *testing.T) {
	cert, key := apiPair(t)
	for _, c := range []struct {
		changes       []string
		tls, required bool
	}{
		{nil, false, false},
		{[]string{"API_ADDR", "localhost:7700"}, false, false},
		{[]string{"API_ADDR", "[::1]:7700", "API_TLS", "on"}, true, false},
		{[]string{"API_TLS_CERT", cert, "API_TLS_KEY", key}, true, false},
		{[]string{"API_ADDR", "10.0.0.1:7700", "API_TOKEN", tokenA}, true, false},
		{[]string{"API_ADDR", "10.0.0.1:7700", "API_REQUIRE_TOKEN", "true"}, true, true},
	} {
		s, err := load(t, environment(c.changes...))
		if err != nil || s.APITLS != c.tls || s.Node.Credentials.API.Required != c.required {
			t.Errorf("%v: TLS %v, required %v, %v", c.changes, s.APITLS, s.Node.Credentials.API.Required, err)
		}
	}
}

// Reload reads secrets and certificates by the same rules. The files of the
// optional secrets may come and go.
func TestReload(t *testing.T) {
	dir := t.TempDir()
	write := func(name, content string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	token := write("secret", secretA+"\n")
	s, err := load(t, nil, "--node-id", "1", "--cluster-nodes", "10.0.0.1:7600", "--auth-token-file", token,
		"--data-dir", "/d",
		"--tls-ca", write("ca.pem", "ca"), "--tls-cert", write("cert.pem", "cert"), "--tls-key", write("key.pem", "key"))
	if err != nil { // the node parses the PEM files
		t.Fatal(err)
	}
	for _, step := range []struct {
		name, content string
		want          []string // the secrets; nil: refused
		says          string
	}{
		{"secret", secretA, []string{secretA}, ""},
		{"secret.next", secretB + "\n", []string{secretA, secretB}, ""},
		{"secret.previous", "  \n", []string{secretA, secretB}, ""},
		{"secret.previous", secretA, []string{secretA, secretB}, ""},
		{"secret", secretB, []string{secretB, secretA}, ""},
		{"secret.next", "", []string{secretB, secretA}, ""},
		{"secret.previous", "short", nil, "cluster secret"},
		{"secret.previous", "", []string{secretB}, ""},
		{"secret", "", nil, "cluster secret"},
		{"secret", secretA, []string{secretA}, ""},
		{"key.pem", "", nil, "AIONDB_HA_TLS_KEY"},
	} {
		write(step.name, step.content)
		c, err := s.Node.Reload()
		if step.want == nil {
			if err == nil || !strings.Contains(err.Error(), step.says) && !strings.Contains(err.Error(), "key.pem is empty") {
				t.Errorf("%s = %q: %v", step.name, step.content, err)
			}
			continue
		}
		got := []string{string(c.Secret.Bytes())}
		for _, o := range c.OtherSecrets {
			got = append(got, string(o.Bytes()))
		}
		if err != nil || !slices.Equal(got, step.want) || string(c.Key.Bytes()) != "key" || string(c.CA) != "ca" {
			t.Errorf("%s = %q: %q, %v", step.name, step.content, got, err)
		}
	}
}

// A fault in the API tokens does not hide new secrets.
func TestReloadWithBadTokens(t *testing.T) {
	dir := t.TempDir()
	write := func(name, content string) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	const good = "read-token-0123456789-0123456789-01"
	s, err := load(t, nil, "--node-id", "1", "--cluster-nodes", "10.0.0.1:7600", "--data-dir", "/d",
		"--auth-token-file", write("secret", secretA), "--api-read-token-file", write("token", good))
	if err != nil {
		t.Fatal(err)
	}
	for _, step := range []struct{ token, reason string }{{good, ""}, {"", "there is no token in it"},
		{"short", "line 1: token 1"}, {secretB, "also the cluster secret"}, {good, ""}} {
		write("token", step.token)
		write("secret", secretB)
		c, err := s.Node.Reload()
		if err != nil || string(c.Secret.Bytes()) != secretB {
			t.Errorf("token %q: the secret is not there: %v", step.token, err)
		}
		if u := c.API.Unusable; (u == nil) != (step.reason == "") || u != nil && (!strings.Contains(u.Error(), step.reason) ||
			!strings.Contains(u.Error(), "token")) {
			t.Errorf("token %q: %v, want %q", step.token, u, step.reason)
		}
	}
}

func TestCertificatesGoTogether(t *testing.T) {
	dir := t.TempDir()
	key := filepath.Join(dir, "key.pem")
	if err := os.WriteFile(key, []byte("key"), 0o644); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(key, 0o644); err != nil {
		t.Fatal(err)
	}
	_, err := load(t, nil, "--node-id", "1", "--cluster-nodes", "10.0.0.1:7600", "--data-dir", "/d", "--tls-key", key,
		"--tls-ca", filepath.Join(dir, "none"))
	for _, want := range []string{"AIONDB_HA_TLS_CERT: missing", "chmod 600", "no such file"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q in %v", want, err)
		}
	}
}

func TestProfileAndWitness(t *testing.T) {
	for _, test := range []struct {
		environ []string
		profile ha.Profile
		timeout time.Duration // 0: from the profile
		witness bool
	}{
		{environment("PROFILE", "default"), ha.ProfileDefault, 0, false},
		{environment("PROFILE", "fast", "WITNESS", "true"), ha.ProfileFast, 0, true},
		{environment("PROFILE", "Fast", "HEALTH_CHECK_TIMEOUT_MS", "60"), ha.ProfileFast, 60, false},
	} {
		s, err := load(t, test.environ)
		if n := s.Node; err != nil || n.Profile != test.profile ||
			n.HealthCheckTimeout != test.timeout*time.Millisecond || n.Witness != test.witness {
			t.Errorf("%q: %+v, %v", test.environ, n, err)
		}
	}
	for setting, want := range map[string]string{"PROFILE": "there is no profile", "WITNESS": "neither true nor false"} {
		if _, err := load(t, environment(setting, "warp")); err == nil || !strings.Contains(err.Error(), want) ||
			!strings.Contains(err.Error(), "AIONDB_HA_"+setting) {
			t.Errorf("%s=warp: %v", setting, err)
		}
	}
	// The durations are compared after combining profile and settings.
	if _, err := load(t, environment("PROFILE", "fast", "HEALTH_CHECK_TIMEOUT_MS", "130")); err == nil {
		t.Error("an election timeout below the check timeout was accepted")
	}
}

func TestEngine(t *testing.T) {
	for want, environ := range map[string][]string{
		`AIONDB_HA_ENGINE: there is no engine "mysql"`:            environment("ENGINE", "mysql"),
		"AIONDB_HA_PG_BIN: it needs the engine postgres":          environment("PG_BIN", "/bin"),
		"--pg-user: it needs the engine postgres: set AIONDB_HA_": environment(),
	} {
		var args []string
		if strings.HasPrefix(want, "--") {
			args = []string{"--pg-user", "pg"}
		}
		if _, err := load(t, environ, args...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q", err, want)
		}
	}
}

// tokens returns n different API tokens, separated by blanks.
func tokens(n int) string {
	all := make([]string, n)
	for i := range all {
		all[i] = tokenA + strconv.Itoa(i)
	}
	return strings.Join(all, " ")
}

// After a mistake in the JSON, the rest of the file is unknown. Reports of missing settings would be false.
func TestOneMistakeInTheFile(t *testing.T) {
	for _, text := range []string{
		`{"node_id": 1 "cluster_nodes": ["a:1", "b:1", "c:1"], "auth_token_file": "secret", "data_dir": "data"}`,
		`{"node_id": 1, "cluster_nodes": ["a:1", "auth_token_file": "secret", "data_dir": "data"}`,
		`{"node_id": 1, "cluster_nodes": "a:1", "auth_token_file": "secret", "data_dir": "data"`,
		`"node_id": 1, "cluster_nodes": "a:1", "auth_token_file": "secret", "data_dir": "data"}`,
	} {
		_, err := load(t, nil, "--config", file(t, text))
		if err == nil || strings.Contains(err.Error(), "\n") || !strings.Contains(err.Error(), "JSON") {
			t.Errorf("%s: %v", text, err)
		}
	}
}
