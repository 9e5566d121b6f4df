package main

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/hashicorp/go-hclog"

	"github.com/aiondb/aiondb-ha/internal/daemon"
)

// The journal of systemd gets a priority for each line, also for those of a message with several lines. Other files
// get none.
func TestPrioritiesInTheJournal(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "stderr"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	var stat syscall.Stat_t
	if err := syscall.Fstat(int(f.Fd()), &stat); err != nil {
		t.Fatal(err)
	}
	for _, stream := range []string{fmt.Sprintf("%d:%d", stat.Dev, stat.Ino), "1:1", ""} {
		stderr := daemon.LogTo(f, func(string) string { return stream })
		log := hclog.New(&hclog.LoggerOptions{DisableTime: true, Output: stderr})
		log.Warn("late")
		log.Error("failed", "output", "a\nb")
		fmt.Fprintln(stderr, "the reason of the end")
	}
	text, err := os.ReadFile(f.Name())
	const plain = "[WARN]  late\n[ERROR] failed:\n  output=\n  | a\n  | b\n  \nthe reason of the end\n"
	const want = "<4>[WARN]  late\n<3>[ERROR] failed:\n<3>  output=\n<3>  | a\n<3>  | b\n<3>  \n" +
		"<3>the reason of the end\n" + plain + plain
	if err != nil || string(text) != want {
		t.Errorf("%v\n%s", err, text)
	}
}
