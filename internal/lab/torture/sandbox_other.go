//go:build !linux

package torture

import (
	"os"
	"syscall"

	"github.com/aiondb/aiondb-ha/internal/engines"
)

func newSandbox(int) sandbox { return noSandbox{why: "only Linux has namespaces"} }

// Isolate does nothing on systems without namespaces.
func Isolate(<-chan os.Signal, engines.Engine) (code int, killed string, done bool) {
	return 0, "", false
}

func busyAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
