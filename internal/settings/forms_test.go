package settings

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/resave"
)

// spellings has the clean form of each value first.
var spellings = [][]string{
	{"node_id", "2", "02", "2.0"},
	{"cluster_nodes", "a:1,b:1", "a:1, b:1,", "a:1 b:1", "a:1;b:1"},
	{"auth_token", secretA},
	{"data_dir", "/home/a/my data", "~/my data", "$HOME/my data"},
	{"lease_file", "", "false", "None", "off"},
	{"profile", "calm", "CALM"},
	{"engine", "postgres", "PostgreSQL"},
	{"max_failover_lag", "1048576", "1MB", "1_048_576"},
	{"health_check_timeout_ms", "1500", "1.5s", "1500 ms", "1.5e3"},
	{"witness", "true", "Yes", "ON", "1"},
	{"log_level", "warn", "WARNING"},
	{"log_format", "json", "JSON"},
}

func mustLoad(t *testing.T, environ []string, args ...string) Settings {
	t.Helper()
	s, err := load(t, environ, args...)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func write(t *testing.T, path string, raw []byte) {
	t.Helper()
	if err := os.WriteFile(path, raw, 0o600); err != nil {
		t.Fatal(err)
	}
}

//test:long
func TestOrdinaryFormsOfSettings(t *testing.T) {
	read := func(environ ...string) (Settings, error) {
		s, err := load(t, append(environ, "HOME=/home/a"))
		s.Node.Reload, s.Node.Credentials.OtherSecrets = nil, nil
		return s, err
	}
	var clean []string
	for _, s := range spellings {
		clean = append(clean, Option{Name: s[0]}.Env()+"="+s[1])
	}
	want, err := read(clean...)
	if err != nil || want.Node.HealthCheckTimeout != 1500*time.Millisecond || !want.LogJSON {
		t.Fatalf("%+v, %v", want, err)
	}
	r, path := rand.New(rand.NewPCG(1, 0)), file(t, "")
	for range 300 {
		var environ, json, yaml []string
		for _, s := range spellings {
			key := resave.Pick(r, s[0], strings.ToUpper(s[0]), strings.ReplaceAll(s[0], "_", "-"), Option{Name: s[0]}.Env())
			value := resave.Pick(r, s[1:]...)
			typed := resave.Quote(r, value) + resave.Pick(r, "", " # why")
			environ = append(environ, Option{Name: s[0]}.Env()+"="+typed+resave.Pick(r, "", "\r"))
			json = append(json, fmt.Sprintf("%q: %q", key, value))
			yaml = append(yaml, key+resave.Pick(r, ": ", ":\u00a0")+typed)
		}
		if got, err := read(environ...); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%q:\n%+v, %v", environ, got, err)
		}
		for _, raw := range [][]byte{
			resave.File(r, "{\n"+strings.Join(json, ",\n")+resave.Pick(r, "", ",")+"\n}",
				resave.Pick(r, "// it's: 1", "/* x */", "# x")),
			resave.File(r, strings.Join(yaml, "\n"), "# node_id: 3"),
		} {
			write(t, path, raw)
			if got, err := read("AIONDB_HA_CONFIG=" + path); err != nil || !reflect.DeepEqual(got, want) {
				t.Fatalf("%q:\n%+v, %v", raw, got, err)
			}
		}
	}
}

func TestAmbiguousSettingsNameFileLineAndCause(t *testing.T) {
	for text, cause := range map[string]string{
		"{\"profile\": \"calm\"\n\"witness\": false}": "a comma is missing",
		"{\"port\": 1\n\"witness\": false}":           "a comma is missing",
		"port: 1\nPORT: 2":                            "set twice, also in line 1",
		"port: 1\nelection_timeout: 30":               "has no unit",
		"port: 1\nelection_timeout_ms: 1.500":         "thousands",
		"port: 1\nlease_file: a\u00a0b":               "no-break",
		"port: 1\nlease_file: true":                   "is not a path",
		"port: 1\nlease_file: [a, b]":                 "one path",
		"port: 1\nlease_file: $RUN/lease":             "$RUN is not expanded",
		"# caf\xe9\nlease_file: caf\xe9":              "not UTF-8",
		"port: 1\nlease_file: \"C:\\new\"":            "control character",
		"port: 1\nmax_failover_lag: 1MB":              "not an integer",
		"port: 1\nauth_token_next: !" + secretB:       "may need quotes",
		"port: 1\napi_token: #" + secretB:             "may need quotes",
		"\napi_token: #" + secretB + "\nport: 1":      "may need quotes",
		"port: 1\nauth_token_next: &" + secretB:       "may need quotes",
		"{\n\"auth_token\": " + secretB:               "needs quotes",
		"\nauth_token=" + secretB:                     "nor YAML",
		"port: 1\n--- {port: 2}":                      "second document",
	} {
		path := file(t, text)
		_, err := load(t, environment(), "--config", path)
		for _, want := range []string{path, "line 2", cause} {
			if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), secretB) {
				t.Errorf("%q: %v; want %q", text, err, want)
			}
		}
	}
}

func TestPathsOfEarlierVersionsStayInUse(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"~/data", "$HOME/data", "$NODE", `"data"`, "data # mine", "false"} {
		if err := os.MkdirAll(filepath.Join(dir, "ha"), 0o700); err != nil {
			t.Fatal(err)
		}
		if s := mustLoad(t, environment("DATA_DIR", dir)); s.Node.DataDir != dir || len(s.Warnings) != 1 {
			t.Errorf("%s: %s, warnings %q", dir, s.Node.DataDir, s.Warnings)
		}
	}
}

func TestAddressOfTheCommandsInTheEnvironment(t *testing.T) {
	public := file(t, "api_addr: 0.0.0.0:7700\napi_require_token: yes")
	for _, c := range []struct {
		variable, config, listens string
		tls                       bool
	}{
		{"https://127.0.0.1:7700", public, "0.0.0.0:7700", true},
		{"https://127.0.0.1:9000/", "", "127.0.0.1:9000", true},
		{"http://127.0.0.1:7700", "", "127.0.0.1:7701", false}, // node 1
		{"https://db1:7700", "", "127.0.0.1:7701", false},
		{"127.0.0.1:1,127.0.0.1:2", "", "127.0.0.1:7701", false},
	} {
		s := mustLoad(t, environment("API_ADDR", c.variable, "CONFIG", c.config))
		if s.APIAddr != c.listens || s.APITLS != c.tls {
			t.Errorf("%+v: %s, TLS %t", c, s.APIAddr, s.APITLS)
		}
	}
	environ, err := ClientEnviron([]string{"AIONDB_HA_CONFIG=" + public})
	if !slices.Contains(environ, "AIONDB_HA_API_ADDR=https://127.0.0.1:7700") {
		t.Errorf("a client gets %q, %v", environ, err)
	}
}

func FuzzConfigFile(f *testing.F) {
	for _, seed := range []string{`{"a": [1, "b"], /* c */}`, "a: &x [b]\nc: *x\n---\n", "? [a]\n: !b"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, raw []byte) {
		members, _ := parseFile(raw)
		for _, m := range members {
			if m.line < 1 || m.check(Option{}, 0) == nil {
				t.Fatalf("%+v has no line, or is accepted without a setting", m)
			}
		}
	})
}
