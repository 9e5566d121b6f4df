package turns

import (
	"cmp"
	"fmt"
	"os"
	"strings"
)

// MemoryMB returns a size from the status of a process, such as VmRSS. It needs Linux.
func MemoryMB(pid int, field string) (float64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(status), field+":")
	var kib float64
	_, missing := fmt.Sscan(rest, &kib)
	return kib * 1024 / 1e6, cmp.Or(err, missing)
}
