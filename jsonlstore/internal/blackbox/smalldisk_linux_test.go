package blackbox

import (
	"errors"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	. "github.com/aiondb/aiondb-ha/jsonlstore"
)

func mountTmpfs(t *testing.T, options string) string {
	t.Helper()
	mount := t.TempDir()
	if err := unix.Mount("tmpfs", mount, "tmpfs", 0, options); err != nil {
		t.Skipf("cannot mount a tmpfs (root is required): %v", err)
	}
	t.Cleanup(func() { unix.Unmount(mount, unix.MNT_DETACH) })
	return mount
}

//test:long
func TestCompactionFreesADiskThatTheLogHasFilled(t *testing.T) {
	for _, size := range []string{"2m", "4m", "12m", "20m"} {
		t.Run(size, func(t *testing.T) {
			dir := filepath.Join(mountTmpfs(t, "size="+size), "raft")
			s := mustOpen(t, dir)
			defer func() { must(t, s.Close()) }()
			var last uint64
			for round := range 4 {
				before := last
				for {
					err := s.StoreLog(&raft.Log{Index: last + 1, Term: 1, Data: make([]byte, 6000)})
					if errors.Is(err, syscall.ENOSPC) {
						break
					}
					must(t, err)
					last++
				}
				if last < before+100 {
					t.Fatalf("round %d: only %d entries fit", round, last-before)
				}
				if round == 1 {
					must(t, s.SetVote(2, []byte("a")))
				}
				first, err := s.FirstIndex()
				must(t, err, s.DeleteRange(first, last-10))
				if round == 2 {
					must(t, s.Close())
					s = mustOpen(t, dir)
				}
				must(t, s.GetLog(last-9, new(raft.Log)))
			}
		})
	}
}

func TestOpenWithoutInodesNamesThem(t *testing.T) {
	_, err := Open(filepath.Join(mountTmpfs(t, "nr_inodes=3"), "raft"))
	if !errors.Is(err, syscall.ENOSPC) || !strings.Contains(err.Error(), "df -i") {
		t.Errorf("Open: %v", err)
	}
}
