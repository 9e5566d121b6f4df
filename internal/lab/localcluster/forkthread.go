package localcluster

import "runtime"

// forkThread starts child processes from one operating system thread that lives
// until all of them have ended. The kernel's parent-death signal follows the
// thread that forked, not the process: a child of an ordinary goroutine would be
// killed when the runtime ends the thread that the goroutine ran on.
type forkThread struct {
	jobs chan func()
	done chan struct{}
}

func newForkThread() *forkThread {
	f := &forkThread{jobs: make(chan func()), done: make(chan struct{})}
	go func() {
		defer close(f.done)
		runtime.LockOSThread() // never unlocked: the thread ends with this goroutine
		for job := range f.jobs {
			job()
		}
	}()
	return f
}

// do runs job on the thread and waits for it.
func (f *forkThread) do(job func() error) error {
	result := make(chan error, 1)
	f.jobs <- func() { result <- job() }
	return <-result
}

// close ends the thread. The caller has waited for every child.
func (f *forkThread) close() {
	close(f.jobs)
	<-f.done
}
