package main

import (
	"os"
	"os/signal"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

// init keeps the first thread of PID 1 for reapOrphans. Only an init function is certain to run on that thread.
func init() {
	if os.Getpid() == 1 {
		runtime.LockOSThread()
	}
}

// reapOrphans calls run, which ends the process. As PID 1 of a container it also reaps the processes whose parent has
// died, such as the backends of a killed postmaster. Otherwise they would stay until the container has no IDs left.
//
// Linux gives an orphan to the first thread, and a child to the thread that has started it. So the first thread starts
// nothing and waits only for its own, which leaves each exit status to os/exec.
func reapOrphans(run func()) {
	if os.Getpid() != 1 {
		run()
		return
	}
	ended := make(chan os.Signal, 1)
	signal.Notify(ended, unix.SIGCHLD)
	go run()
	for range ended {
		time.Sleep(pace.Poll) // the first thread also inherits the children of a thread that ends, and os/exec goes first
		for pid := 1; pid > 0; {
			pid, _ = unix.Wait4(-1, nil, unix.WNOHANG|unix.WNOTHREAD, nil) // an error means that there is no orphan
		}
	}
}
