package torture

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"runtime"
)

// What busy processes do without a pause: two of three use processor time, and the third one writes
// to the disk with the data.
const (
	busyLoop  = "while :; do :; done"
	busyDisk  = `while :; do dd if=/dev/zero of="$0" bs=64k count=1 conv=fsync 2>/dev/null; done`
	diskShare = 3
)

// StartBusy starts n busy processes, and returns a function that ends them. At the latest they end
// with this process. They write files in dir.
func StartBusy(n int, dir string) (stop func(), err error) {
	var stops []func()
	stop = func() {
		for _, stop := range stops {
			stop()
		}
	}
	for i := range n {
		started, done, ended := make(chan error), make(chan struct{}), make(chan struct{})
		go func() {
			defer close(ended)
			runtime.LockOSThread() // never unlocked: the process ends with the thread that started it
			cmd := exec.Command("sh", "-c", busyLoop)
			if i%diskShare == diskShare-1 {
				cmd = exec.Command("sh", "-c", busyDisk, filepath.Join(dir, fmt.Sprintf("busy-%d", i)))
			}
			cmd.SysProcAttr = busyAttr()
			cmd.SysProcAttr.Setpgid, cmd.SysProcAttr.Setsid = false, true // for the same share of time as a node
			err := cmd.Start()
			started <- err
			if err != nil {
				return
			}
			<-done
			_ = cmd.Process.Kill()
			_ = cmd.Wait()
		}()
		if err := <-started; err != nil {
			<-ended
			stop()
			return nil, fmt.Errorf("start a busy process: %w", err)
		}
		stops = append(stops, func() { close(done); <-ended })
	}
	return stop, nil
}
