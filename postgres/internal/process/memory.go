package process

import (
	"fmt"
	"os"
)

// MemoryMB returns the memory of this machine, or the limit of its container if that is lower. It returns 0 if the
// system does not say.
func MemoryMB() int {
	var kilobytes, limit int
	info, _ := os.ReadFile("/proc/meminfo")
	_, _ = fmt.Sscanf(string(info), "MemTotal: %d kB", &kilobytes)
	group, _ := os.ReadFile("/sys/fs/cgroup/memory.max")
	if _, err := fmt.Sscanf(string(group), "%d", &limit); err == nil { // without a limit it has a word
		return min(kilobytes>>10, limit>>20)
	}
	return kilobytes >> 10
}
