package ha_test

import (
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
)

// TestProgramCannotUseAnEmptySecret runs programs that read cfg.Secret. Each needs a process of its own, and this
// package's name makes their reads count as those of a program.
func TestProgramCannotUseAnEmptySecret(t *testing.T) {
	const env = "TEST_SECRET_PROGRAM"
	if steps := os.Getenv(env); steps != "" {
		runSecretProgram(t, strings.Fields(steps))
		return
	}
	const advice = `emptysecret_test.go:\d+ reads the bytes of an empty secret: ` +
		`if it reads cfg.Secret or cfg.Key, write cfg.Credentials.Secret .*; if it reads another secret, `
	for steps, want := range map[string]string{
		"long prepare read":       `panic: \S+` + advice,
		"long read prepare":       `refused: settings: \S+` + advice,
		"long prepare readLong":   "read 32 bytes\nPASS",
		"short prepare read":      "read 32 bytes\nPASS",
		"read short prepare read": "read 32 bytes\nPASS",
	} {
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = append(os.Environ(), env+"="+steps, "GORACE=atexit_sleep_ms=0")
		if out, _ := cmd.CombinedOutput(); !regexp.MustCompile(want).Match(out) {
			t.Errorf("%s: want %q in:\n%s", steps, want, out)
		}
	}
}

//nolint:staticcheck // it uses the deprecated field, as programs do
func runSecretProgram(t *testing.T, steps []string) {
	t.Helper()
	secret := ha.NewSecret([]byte("0123456789abcdefghijklmnopqrstuv"))
	cfg := ha.Config{NodeID: 1, Nodes: []string{"127.0.0.1:7600"}, BindAddr: "127.0.0.1:0", DataDir: t.TempDir()}
	for _, step := range steps {
		switch step {
		case "long":
			cfg.Credentials = ha.Credentials{Secret: secret}
		case "short":
			cfg.Secret = secret
		case "read":
			fmt.Println("read", len(cfg.Secret.Bytes()), "bytes")
		case "readLong":
			fmt.Println("read", len(cfg.Credentials.Secret.Bytes()), "bytes")
		case "prepare":
			p, err := ha.Prepare(t.Context(), cfg)
			if err == nil {
				err = p.Close()
			}
			if err != nil {
				t.Fatal("refused:", err)
			}
		}
	}
}
