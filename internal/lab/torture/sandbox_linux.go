package torture

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/aiondb/aiondb-ha/internal/lab/network"
)

const (
	// diskSize is the size of a disk that can be filled, in bytes.
	diskSize = 256 << 20
	// fillerName is the file that fills it.
	fillerName = "filler"
)

// links is embedded under this name, because a sandbox has a method Network.
type links = network.Network

// namespaces is a sandbox made of kernel namespaces. Isolate must have started this
// process in namespaces of its own.
type namespaces struct{ *links }

func newSandbox(machines int) sandbox {
	if !network.Isolated() {
		return noSandbox{why: notIsolated}
	}
	if err := unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""); err != nil {
		return noSandbox{why: "make mounts private: " + err.Error()}
	}
	n, err := network.New(machines)
	if err != nil {
		return noSandbox{why: err.Error()}
	}
	return &namespaces{n}
}

func (n *namespaces) Network() string {
	text := "network namespaces on a bridge"
	if err := n.CheckDistance(); err != nil {
		text += fmt.Sprintf(" (without delays: %v)", err)
	}
	return text
}

func (n *namespaces) Disk() string {
	return fmt.Sprintf("a tmpfs of %d MiB under the last node, the machine's own disk under the others", diskSize>>20)
}
func (n *namespaces) CanCut() bool  { return true }
func (n *namespaces) CanFill() bool { return true }

// CanBreak tries it, because loop devices need root outside a user namespace.
func (n *namespaces) CanBreak() bool { return canBreak() }

func (n *namespaces) OwnDisk(dir string) (bool, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return false, err
	}
	err := unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NODEV|unix.MS_NOSUID, fmt.Sprintf("size=%d,mode=0700", diskSize))
	if err != nil {
		return false, fmt.Errorf("mount a tmpfs at %s: %w", dir, err)
	}
	return true, nil
}

func (n *namespaces) Fill(dir string) error {
	f, err := os.OpenFile(filepath.Join(dir, fillerName), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer f.Close()
	// Large pieces first, then smaller ones for what is left.
	for _, size := range []int{1 << 20, 4 << 10, 64, 1} {
		piece := make([]byte, size)
		for written := 0; written <= diskSize; {
			n, err := f.Write(piece)
			written += n
			if errors.Is(err, syscall.ENOSPC) {
				break
			}
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (n *namespaces) Free(dir string) error { return os.Remove(filepath.Join(dir, fillerName)) }

func (n *namespaces) Unmount(dir string, keep bool) error {
	saved := dir + ".saved"
	if keep {
		_ = os.Remove(filepath.Join(dir, fillerName))
		if err := os.CopyFS(saved, os.DirFS(dir)); err != nil {
			return fmt.Errorf("save the contents of the tmpfs: %w", err)
		}
	}
	if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
		return fmt.Errorf("unmount %s: %w", dir, err)
	}
	if !keep {
		return nil
	}
	if err := os.Remove(dir); err != nil {
		return err
	}
	return os.Rename(saved, dir)
}

// busyAttr returns attributes with which the kernel kills a child when the thread
// that forked it ends.
func busyAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
