package aiondb

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/aiondb/aiondb-ha/aiondb/internal/mirror"
	"github.com/aiondb/aiondb-ha/internal/lab/aiontest"
)

//test:quick
func TestRefusedSettings(t *testing.T) {
	good := Config{NodeID: 1, Dir: "/dev/shm/none", Bin: "sh", Addr: "localhost:5432",
		Environ: aiontest.Environ("AIONDB_STORAGE_BACKEND=Durable", "AIONDB_ENABLE_BOLT_COMPAT=0")}
	if err := good.Validate(); err != nil {
		t.Fatal(err)
	}
	for variable, want := range map[string]string{
		"AIONDB_ENABLE_BOLT_COMPAT=1":                      "around the gate",
		"AIONDB_REPLICATION_ROLE=primary":                  "own replication",
		"AIONDB_STORAGE_DURABLE_WAL_COMMIT_POLICY=every:8": "syncs every commit",
		"AIONDB_WAL_LOCAL_HMAC_KEY=k":                      "cannot read",
		"AIONDB_ALLOW_UNENCRYPTED_STORAGE=no":              "dm-crypt",
		"AIONDB_BOOTSTRAP_PASSWORD=password":               "at least 12",
		"AIONDB_BOOTSTRAP_USER=":                           "set both",
		"AIONDB_PGWIRE_TLS_MODE=require":                   "CERT_PATH",
	} {
		c := good
		c.Environ = aiontest.Environ(variable)
		wantError(t, c.Validate(), want)
	}
	good.Bin, good.Addr = "/no/aiondb", ":5432"
	wantError(t, good.Validate(), "--aiondb-bin")
	wantError(t, good.Validate(), "demands TLS")
}

//test:quick
func TestEnvironmentOfTheServer(t *testing.T) {
	env := environment{"AIONDB_HA_AUTH_TOKEN": "secret", tlsPrefix + "KEY_PATH": "secret", bootstrapPassword: "secret",
		"AIONDB_LIMITS_MAX_PORTALS": "7"}.forServer("d", "a", newLogin())
	if strings.Contains(fmt.Sprint(env), "secret") || !slices.Contains(env, "AIONDB_LIMITS_MAX_PORTALS=7") {
		t.Error(env)
	}
	env = environment{bootstrapUser: "admin", bootstrapPassword: "secret"}.forServer("d", "a", mirror.Login{})
	if strings.Contains(fmt.Sprint(env), "BOOTSTRAP") {
		t.Errorf("a server without a login would create a role: %v", env)
	}
}

func TestEncrypted(t *testing.T) {
	root := fstest.MapFS{
		"proc/mounts": {Data: []byte("/dev/sda / ext4\n/dev/mapper/safe /data ext4\n/dev/dm-1 /data/lvm ext4\n" +
			"/dev/dm-0 /srv ext4\n")},
		"sys/block/dm-0/dm/name": {Data: []byte("safe\n")}, "sys/block/dm-0/dm/uuid": {Data: []byte("CRYPT-LUKS2-1\n")},
		"sys/block/dm-1/dm/uuid": {Data: []byte("LVM-1\n")},
	}
	for path, want := range map[string]bool{"/data/db": true, "/srv": true, "/database": false, "/data/lvm/db": false} {
		if encrypted(root, path) != want {
			t.Errorf("%s: want %v", path, want)
		}
	}
}

func TestCheckpointNeedsSpace(t *testing.T) {
	wantError(t, checkSpace(t.TempDir(), snapshotSpace(mirror.Summary{SnapshotBytes: 1 << 56})), "free space")
}
