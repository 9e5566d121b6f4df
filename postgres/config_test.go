package postgres

import (
	"errors"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/protocol"
)

func TestDirectoryWithoutPrograms(t *testing.T) {
	_, err := Open(t.Context(), Config{NodeID: 1, Dir: "/d", Addr: "127.0.0.1:5432", Bin: t.TempDir(),
		Password: protocol.NewSecret("p")})
	if !errors.Is(err, ErrNotInstalled) {
		t.Errorf("a directory without programs: %v", err)
	}
}

func TestConfigFaults(t *testing.T) {
	err := Config{Dir: "d", Addr: "127.0.0.1"}.Validate()
	for _, want := range []string{"NodeID is 0", `Dir is "d"`, "Password is empty", "want host:port"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error %v, want %q", err, want)
		}
	}
	long := Config{NodeID: 1, Dir: "/" + strings.Repeat("d", maxSocketPath), Addr: ":5432",
		Password: protocol.NewSecret("p")}
	if err := long.Validate(); err == nil || !strings.Contains(err.Error(), "shorter data directory") {
		t.Errorf("a path that is too long for a socket: %v", err)
	}
}
