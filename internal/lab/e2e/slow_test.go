package e2e

import (
	"fmt"
	"os"
	"testing"
)

// slowEnv enables the tests that take more than a few seconds.
const slowEnv = "AIONDB_E2E_SLOW"

// slow skips a test that takes more than a few seconds, unless slowEnv is set.
func slow(t *testing.T) {
	t.Helper()
	if os.Getenv(slowEnv) == "" {
		t.Skip("takes more than a few seconds: make slow-tests")
	}
}

// misbehaved fails the test: the program did what its name excludes. symptom describes it, and
// figure is its extent.
func misbehaved(t *testing.T, symptom, figure string, args ...any) {
	t.Helper()
	t.Errorf("%s: %s", symptom, fmt.Sprintf(figure, args...))
}
