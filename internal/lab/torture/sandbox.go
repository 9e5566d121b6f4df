package torture

import (
	"errors"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/layout"
)

// sandbox injects the faults that signals cannot cause: it cuts links and fills disks. It
// is safe for concurrent use. Machines are those of a localcluster.Cluster, and network.Clients.
type sandbox interface {
	// Network and Disk briefly describe the method in use, or why there is none.
	Network() string
	Disk() string
	CanCut() bool
	// CheckDistance returns the reason why SetLink and Place cannot work, or nil.
	CheckDistance() error
	CanFill() bool
	// CanBreak reports whether a loopDisk can be mounted.
	CanBreak() bool
	// Host returns the address that the nodes of a machine listen on.
	Host(machine int) string
	// Around calls start, which starts a process on a machine, in the network of that
	// machine. It stays on the calling thread.
	Around(machine int, start func() error) error
	// Cut drops everything that one machine sends to another, until Mend.
	Cut(from, to int) error
	Mend(from, to int) error
	// SetLink changes one direction between two machines, and Place all links.
	SetLink(from, to int, link layout.Link) error
	Place(layout.Layout) error
	// Lateness is the most that a packet took longer than its link demands.
	Lateness() time.Duration
	// OwnDisk mounts a separate disk at the empty directory dir. It returns false if the
	// sandbox has none.
	OwnDisk(dir string) (bool, error)
	// Fill leaves no space on the disk of dir, until Free.
	Fill(dir string) error
	Free(dir string) error
	// Unmount makes dir an ordinary directory again, with its contents if keep is set.
	Unmount(dir string, keep bool) error
	Close() error
}

// errUnsupported is returned by operations that the sandbox does not support.
var errUnsupported = errors.New("not possible on this machine")

// noSandbox is used on machines that allow only signals.
type noSandbox struct{ why string }

func (n noSandbox) Network() string                      { return "none: " + n.why }
func (n noSandbox) Disk() string                         { return "none to fill: " + n.why }
func (noSandbox) CanCut() bool                           { return false }
func (n noSandbox) CheckDistance() error                 { return errors.New(n.why) }
func (noSandbox) CanFill() bool                          { return false }
func (noSandbox) CanBreak() bool                         { return false }
func (noSandbox) Host(int) string                        { return "127.0.0.1" }
func (noSandbox) Around(_ int, start func() error) error { return start() }
func (noSandbox) Cut(_, _ int) error                     { return errUnsupported }
func (noSandbox) Mend(_, _ int) error                    { return errUnsupported }
func (noSandbox) SetLink(_, _ int, _ layout.Link) error  { return errUnsupported }
func (noSandbox) Place(layout.Layout) error              { return errUnsupported }
func (noSandbox) Lateness() time.Duration                { return 0 }
func (noSandbox) OwnDisk(string) (bool, error)           { return false, nil }
func (noSandbox) Fill(string) error                      { return errUnsupported }
func (noSandbox) Free(string) error                      { return errUnsupported }
func (noSandbox) Unmount(string, bool) error             { return nil }
func (noSandbox) Close() error                           { return nil }
