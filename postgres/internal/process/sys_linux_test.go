package process

import (
	"io"
	"os/exec"
	"syscall"
	"testing"
)

func TestWorkFollowsProgress(t *testing.T) {
	cat := exec.CommandContext(t.Context(), "cat")
	in, _ := cat.StdinPipe()
	out, _ := cat.StdoutPipe()
	if err := cat.Start(); err != nil {
		t.Fatal(err)
	}
	pid, pages := cat.Process.Pid, make([]byte, 16<<10)
	if procFile(pid, "io") == "" {
		t.Skip("this kernel counts no traffic")
	}
	passAndStop := func() string {
		_ = cat.Process.Signal(syscall.SIGCONT)
		_, _ = in.Write(pages)
		if _, err := io.ReadFull(out, pages); err != nil {
			t.Fatal(err)
		}
		_ = cat.Process.Signal(syscall.SIGSTOP)
		if _, err := syscall.Wait4(pid, nil, syscall.WUNTRACED, nil); err != nil {
			t.Fatal(err)
		}
		return Work(pid)
	}
	first := passAndStop()
	if again := Work(pid); first == "" || again != first {
		t.Errorf("a suspended process works: %q, then %q", first, again)
	}
	if passAndStop() == first {
		t.Error("to read and write is no work")
	}
	_, _ = cat.Process.Kill(), cat.Wait()
	if work := Work(pid); work != "" {
		t.Errorf("a process that has ended could be killed for its work %q", work)
	}
}
