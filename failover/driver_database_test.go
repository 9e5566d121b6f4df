package failover

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aiondb/aiondb-ha/failover/machine"
	"github.com/aiondb/aiondb-ha/fencing"
	"github.com/aiondb/aiondb-ha/protocol"
)

// TestPromotionThatTakesLong checks that a database gets the time that it needs to become
// primary, and is informed when it must no longer become primary.
//
//test:long
func TestPromotionThatTakesLong(t *testing.T) {
	withBench(t, func(b *bench) {
		b.promote = func(ctx context.Context) error {
			select {
			case <-time.After(10 * time.Minute):
				return nil
			case <-ctx.Done():
				b.note("promote ends")
				return context.Cause(ctx)
			}
		}
		b.start()
		b.lead()
		time.Sleep(9 * time.Minute)
		if status := b.driver.Status(); status.State != machine.PromotionPending {
			t.Errorf("after 9 of 10 minutes: %+v", status)
		}
		time.Sleep(2 * time.Minute)
		if status := b.driver.Status(); status.Role != protocol.RolePrimary {
			t.Errorf("after the promotion: %+v", status)
		}
		b.raft.epoch = 9
		b.raft.changes <- machine.LeadershipChanged{Leading: true, Term: 9}
		time.Sleep(time.Minute)
		b.takeCalls()
		b.raft.changes <- machine.LeadershipChanged{}
		b.expect("promote ends", "demote 9, primary 0 \"\", guard open false")
	})
}

// TestDatabaseThatDies checks that a primary gives up when its database has failed or does not answer.
func TestDatabaseThatDies(t *testing.T) {
	for name, die := range map[string]func(b *bench) (limit time.Duration){
		"fails": func(b *bench) time.Duration {
			b.answerPositions(func(context.Context) error { return errors.New("connection refused") })
			return DefaultStallTimeout
		},
		"hangs": func(b *bench) time.Duration {
			b.answerPositions(func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
			return DefaultStallTimeout
		},
		"is reported": func(b *bench) time.Duration {
			b.promoted.Failed(errors.New("killed"))
			return 0
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBench(t, func(b *bench) {
				b.start()
				b.lead()
				time.Sleep(time.Minute)
				b.takeCalls()
				limit := die(b)
				if limit > 0 {
					time.Sleep(limit - 2*DefaultPollInterval)
					b.expect()
				}
				time.Sleep(4 * DefaultPollInterval)
				if b.guard.Check(7) == nil {
					t.Error("the guard is open")
				}
				got := b.takeCalls()
				if !slices.Contains(got, "demote 7, primary 0 \"\", guard open false") || !slices.Contains(got, "transfer to 0") {
					t.Errorf("calls %q", got)
				}
				b.answerPositions(nil)
			})
		})
	}
}

// TestPromotionThatHangs checks that a promotion is given up when the database does not answer, and that
// the database is demoted only after Promote has returned.
func TestPromotionThatHangs(t *testing.T) {
	withBench(t, func(b *bench) {
		release := make(chan struct{})
		b.promote = func(context.Context) error {
			b.answerPositions(func(context.Context) error { return errors.New("locked") })
			<-release
			b.answerPositions(nil)
			b.note("promote returns")
			return nil
		}
		b.start()
		b.takeCalls()
		b.lead()
		time.Sleep(2 * time.Second)
		if b.guard.Check(7) == nil {
			t.Error("the guard is open after a promotion that failed")
		}
		if status := b.driver.Status(); status.Blocked == "" || status.CoolDownUntil.IsZero() {
			t.Errorf("status %+v", status)
		}
		b.takeCalls()
		close(release)
		b.expect("promote returns", "demote 7, primary 0 \"\", guard open false")
	})
}

// TestDemotionThatFails checks that a failed demotion is retried until it succeeds.
func TestDemotionThatFails(t *testing.T) {
	withBench(t, func(b *bench) {
		failures := 3
		b.demote = func(context.Context) error {
			if failures--; failures >= 0 {
				return errors.New("busy")
			}
			return nil
		}
		b.start()
		time.Sleep(2 * time.Second)
		if got := len(b.takeCalls()); got != 1+4 {
			t.Errorf("%d calls", got)
		}
	})
}

// TestDemotionThatHangs checks that a node votes while its database hangs in Demote, and hands leadership
// on, because it cannot be promoted.
func TestDemotionThatHangs(t *testing.T) {
	for name, began := range map[string]time.Duration{"long before": time.Minute, "just before": time.Millisecond} {
		t.Run(name, func(t *testing.T) {
			withBench(t, func(b *bench) {
				b.start()
				b.takeCalls()
				release := make(chan struct{})
				defer close(release)
				b.demote = func(context.Context) error { <-release; return nil }
				b.forked(protocol.Fork{Epoch: 5, NodeID: 3})
				time.Sleep(began)
				reply, err := b.driver.HandleMessage(b.t.Context(), 2, protocol.BallotRequest{Epoch: 6, CandidateID: 2,
					Position: protocol.Position{Timeline: 5, LSN: 100}})
				if a, is := reply.(protocol.BallotAnswer); err != nil || !is || !a.Granted() {
					t.Errorf("answered %+v, %v", reply, err)
				}
				b.lead()
				time.Sleep(2 * time.Second)
				if status := b.driver.Status(); status.CoolDownUntil.IsZero() {
					t.Errorf("status %+v", status)
				}
				if got := b.takeCalls(); !slices.Contains(got, "transfer to 0") {
					t.Errorf("calls %q", got)
				}
			})
		})
	}
}

func TestFollow(t *testing.T) {
	withBench(t, func(b *bench) {
		b.start()
		b.takeCalls()
		b.mu.Lock()
		b.history = protocol.History{{Epoch: 5, NodeID: 3, Parent: 0, LSN: 0}}
		b.mu.Unlock()
		b.driver.ClusterChanged()
		b.expect("fence 5, floor 5, barred 5, guard open false", "demote 5, primary 3 \"db-3\", guard open false")
		if got := b.floor.Current(); got.Epoch != 5 || got.NodeID != 3 {
			t.Errorf("floor %+v", got)
		}
		b.driver.ClusterChanged()
		b.expect()
	})
}

// fullDisk is a disk in memory that can be full or broken.
type fullDisk struct {
	mu     sync.Mutex
	files  map[string][]byte
	full   bool
	broken error // of every sync
	tries  int   // of writes
}

func (d *fullDisk) set(full bool, broken error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full, d.broken = full, broken
}

func (d *fullDisk) tried() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.tries
}

func (d *fullDisk) Read(path string, _ int) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if data, there := d.files[path]; there {
		return slices.Clone(data), nil
	}
	return nil, fs.ErrNotExist
}

func (d *fullDisk) WriteTemp(path string, data []byte) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.tries++; d.full {
		return fmt.Errorf("write %s: %w", path, syscall.ENOSPC)
	}
	d.files[path] = slices.Clone(data)
	return nil
}

// Overwrite fails on a full disk, as it does on file systems that never write in place.
func (d *fullDisk) Overwrite(path string, data []byte) error { return d.WriteTemp(path, data) }

func (d *fullDisk) SyncFile(path string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if strings.HasSuffix(path, ".copy") { // after that error, another promise may succeed
		return nil
	}
	return d.broken
}

func (d *fullDisk) Rename(from, to string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.files[to] = d.files[from]
	delete(d.files, from)
	return nil
}

func (d *fullDisk) SyncDir(path string) error { return d.SyncFile(path) }

func (d *fullDisk) Remove(path string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.files, path)
}

// onDisk stores the floor of the bench on d. It is epoch 3, promised to node 2.
func (b *bench) onDisk(d *fullDisk) {
	b.t.Helper()
	floor, err := fencing.OpenFloorOn("fencing.json", d)
	if err == nil {
		err = floor.Create(time.Now())
	}
	if err == nil {
		err = floor.Promise(3, 2, time.Now())
	}
	if err != nil {
		b.t.Fatal(err)
	}
	cfg := b.driver.cfg
	cfg.Floor, b.floor = floor, floor
	if b.driver, err = NewDriver(cfg); err != nil {
		b.t.Fatal(err)
	}
}

func (b *bench) forked(f protocol.Fork) {
	b.mu.Lock()
	b.history = append(b.history, f)
	b.mu.Unlock()
	b.driver.ClusterChanged()
}

// TestFloorIsRaisedWhenThereIsRoom fills the disk of a replica. The replica follows the new primary
// anyway, and raises its floor when there is room again.
func TestFloorIsRaisedWhenThereIsRoom(t *testing.T) {
	withBench(t, func(b *bench) {
		disk := &fullDisk{files: map[string][]byte{}}
		b.onDisk(disk)
		b.start()
		b.takeCalls()
		disk.set(true, nil)
		b.forked(protocol.Fork{Epoch: 5, NodeID: 3})
		b.expect("demote 5, primary 3 \"db-3\", guard open false")
		tries := disk.tried()
		time.Sleep(time.Minute)
		b.expect() // no further calls of the database
		if again := disk.tried() - tries; again == 0 || again > int(time.Minute/machine.DefaultBackoffMax) {
			t.Errorf("%d tries in a minute on a full disk", again)
		}
		if b.floor.Current().Epoch != 3 {
			t.Fatalf("floor %+v", b.floor.Current())
		}
		disk.set(false, nil)
		time.Sleep(machine.DefaultBackoffMax)
		b.expect("fence 5, floor 5, barred 5, guard open false")
		if got := b.floor.Current(); got.Epoch != 5 || got.NodeID != 3 {
			t.Errorf("floor %+v", got)
		}
		tries = disk.tried()
		time.Sleep(time.Minute)
		b.expect()
		if disk.tried() != tries {
			t.Error("raised, and tried again")
		}
	})
}

// TestFloorNeedNotBeRaised checks that the retries end when a ballot has raised the floor further, and
// when a failed sync leaves the content of the disk unknown.
func TestFloorNeedNotBeRaised(t *testing.T) {
	for name, end := range map[string]func(b *bench, disk *fullDisk){
		"overtaken": func(b *bench, disk *fullDisk) {
			disk.set(false, nil)
			if _, err := b.driver.HandleMessage(b.t.Context(), 2, protocol.BallotRequest{Epoch: 6, CandidateID: 2}); err != nil {
				b.t.Error(err)
			}
		},
		"failed": func(b *bench, disk *fullDisk) {
			disk.set(false, syscall.EIO)
			time.Sleep(machine.DefaultBackoffMax)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withBench(t, func(b *bench) {
				disk := &fullDisk{files: map[string][]byte{}}
				b.onDisk(disk)
				b.start()
				disk.set(true, nil)
				b.forked(protocol.Fork{Epoch: 5, NodeID: 3})
				time.Sleep(time.Second)
				end(b, disk)
				b.takeCalls()
				tries := disk.tried()
				time.Sleep(time.Minute)
				b.expect()
				if disk.tried() != tries {
					t.Errorf("%d more tries", disk.tried()-tries)
				}
			})
		})
	}
}

// TestNoCutBelowTheFence retries a Demote of epoch 5 when the database is already fenced at epoch 7,
// its position is read, and the fork of 7 is committed. Following the primary of 5 now would
// truncate records that the fork contains (I3).
func TestNoCutBelowTheFence(t *testing.T) {
	withBench(t, func(b *bench) {
		failures := 1
		b.start()
		time.Sleep(time.Second)
		b.takeCalls()
		b.demote = func(context.Context) error {
			if failures--; failures >= 0 {
				return errors.New("busy")
			}
			return nil
		}
		b.mu.Lock()
		b.history = protocol.History{{Epoch: 5, NodeID: 3, Parent: 0, LSN: 0}}
		b.mu.Unlock()
		b.driver.ClusterChanged()
		b.lead()
		time.Sleep(time.Second)
		got := b.takeCalls()
		t.Logf("calls:\n  %s", strings.Join(got, "\n  "))
		fenced := false
		for _, line := range got {
			fenced = fenced || strings.HasPrefix(line, "fence 7")
			if fenced && strings.HasPrefix(line, "demote 5, primary 3") {
				t.Errorf("%q comes after the fence of epoch 7", line)
			}
		}
	})
}

// TestDatabaseThatStarts checks that a database which recovers from a crash is asked again, in the same
// epoch and without a cool-down, and that leadership goes to a node whose database answers before.
func TestDatabaseThatStarts(t *testing.T) {
	starting := func(context.Context) error { return fmt.Errorf("replaying: %w", ErrStarting) }
	t.Run("before the ballot", func(t *testing.T) {
		withBench(t, func(b *bench) {
			b.answerPositions(starting)
			b.start()
			b.lead()
			time.Sleep(time.Minute)
			if status := b.driver.Status(); status.Epoch != 7 || !status.CoolDownUntil.IsZero() {
				t.Errorf("during recovery: %+v", status)
			}
			b.answerPositions(nil)
			time.Sleep(time.Second)
			if status := b.driver.Status(); status.Role != protocol.RolePrimary || status.Epoch != 7 {
				t.Errorf("after recovery: %+v", status)
			}
		})
	})
	t.Run("during the promotion", func(t *testing.T) {
		withBench(t, func(b *bench) {
			recovered := time.Now().Add(time.Minute)
			b.promote = func(ctx context.Context) error {
				if time.Now().Before(recovered) {
					b.answerPositions(starting)
					return starting(ctx)
				}
				b.answerPositions(nil)
				return nil
			}
			b.start()
			b.lead()
			time.Sleep(2 * time.Minute)
			if status := b.driver.Status(); status.Role != protocol.RolePrimary || status.Epoch != 7 {
				t.Errorf("after recovery: %+v", status)
			}
		})
	})
	t.Run("another is faster", func(t *testing.T) {
		withBench(t, func(b *bench) {
			b.answerPositions(starting)
			b.call = func(_ context.Context, to protocol.NodeID, m protocol.Message) (protocol.Message, error) {
				if _, is := m.(protocol.Heartbeat); is && to == 3 {
					return protocol.HeartbeatAck{NodeID: 3, Epoch: 3, WALLSN: 1}, nil
				}
				return nil, errors.New("starting")
			}
			b.start()
			b.lead()
			time.Sleep(time.Second)
			if got := b.takeCalls(); !slices.Contains(got, "transfer to 3") {
				t.Errorf("calls %q", got)
			}
		})
	})
}

// TestEstablished checks that a primary commits once that a quorum has its timeline, and that the
// database of a replica learns of it.
func TestEstablished(t *testing.T) {
	withBench(t, func(b *bench) {
		b.start()
		b.lead()
		time.Sleep(time.Minute)
		b.takeCalls()
		b.promoted.Acknowledging()
		time.Sleep(time.Minute)
		b.expect("established 7")
	})
	withBench(t, func(b *bench) {
		b.start()
		b.mu.Lock()
		b.history = protocol.History{{Epoch: 7, NodeID: 2}}
		b.mu.Unlock()
		b.driver.ClusterChanged()
		synctest.Wait()
		b.takeCalls()
		for range 2 {
			b.established.Store(7)
			b.driver.ClusterChanged()
			synctest.Wait()
		}
		b.expect(`demote 7, primary 2 "db-2", guard open false`, "epoch 7 is established")
	})
}
