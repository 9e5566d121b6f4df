package e2e

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/engines"
	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/lab/layout"
	"github.com/aiondb/aiondb-ha/internal/lab/life"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/internal/lab/network/networktest"
	"github.com/aiondb/aiondb-ha/postgres"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	// lifeSeedsEnv has the seeds of TestLife, with spaces between them.
	lifeSeedsEnv = "AIONDB_E2E_LIFE"
	// lifeKeepEnv names a directory for the logs, the data and the archive of each life that fails.
	lifeKeepEnv = "AIONDB_E2E_LIFE_KEEP"
	// lifeSegmentMB is the smallest size of a WAL file. A life has many of them, and each is copied often.
	lifeSegmentMB = 1
	// lifePace is the time between two attempts of the operator.
	lifePace = 250 * time.Millisecond
	// lifePatience is how long the operator tries one thing.
	lifePatience = 100 * time.Second
)

// lifeSettings are those of the manual for an archive and a logical slot, and what makes six servers small.
var lifeSettings = []string{"archive_mode=on", "archive_timeout=3s", "wal_level=logical", "hot_standby_feedback=on",
	"shared_buffers=8MB", "max_wal_senders=16"}

// frugal saves processor time in six nodes that mostly wait.
var frugal = []string{"AIONDB_HA_HEALTH_CHECK_INTERVAL_MS=300", "GOMAXPROCS=1", "GOGC=400", "GODEBUG=tlsmlkem=0"}

// failoverSlotsSince is the first version of PostgreSQL whose logical slots outlive their primary.
const failoverSlotsSince = 17

// A cluster with two sites lives through the operations that a seed draws, while clients write through the proxy. Then
// package life judges its nodes, its backups, a subscriber, and what the status has said.
func TestLife(t *testing.T) {
	seeds := strings.Fields(os.Getenv(lifeSeedsEnv))
	if len(seeds) == 0 {
		t.Skip("takes a minute for each seed: make postgres-life")
	}
	for _, text := range seeds {
		seed, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatalf("%s has %q: want numbers", lifeSeedsEnv, text)
		}
		t.Run(text+"/cp", func(t *testing.T) { live(t, seed, newPlainCopies) })
		t.Run(text+"/pgbackrest", func(t *testing.T) { live(t, seed, newBackRest) })
	}
}

// shortLife is a seed without an upgrade. It loses a primary for good while the archive lags.
const shortLife = 8

func TestShortLife(t *testing.T) {
	slow(t)
	live(t, shortLife, newPlainCopies)
}

// living is a cluster in TestLife. Methods that return an error may run in any goroutine.
type living struct {
	*twoSites
	plan      life.Plan
	home      string
	began     time.Time
	bins      map[int]string // by major version
	old, next int
	tool      backupTool
	consumer  *subscriber

	lastPrimary atomic.Uint64
	acked       atomic.Int64
	dismissed   sync.Map // has the nodes whose removal was ordered
	commands    sync.Map // has the nodes that each running command needs, by the address of its context.CancelFunc

	// power orders the starts and kills of nodes. off has those that only the operator's repair may start or replace.
	power sync.Mutex
	off   map[protocol.NodeID]fate

	mu      sync.Mutex
	record  life.Record
	archive life.Archive
}

func live(t *testing.T, seed uint64, tool func(*living) backupTool) {
	installed, _ := postgres.FindBin()
	bins, plan := []string{cmp.Or(os.Getenv("AIONDB_TEST_PG_BIN"), installed)}, life.Draw(seed)
	if plan.Has(life.Upgrade) {
		bins = append(bins, os.Getenv(nextBinEnv))
	}
	if slices.Contains(bins, "") || os.Geteuid() != 0 {
		t.Skip("needs root and two major versions of PostgreSQL: make postgres-life")
	}
	networktest.Run(t, 2*siteNodes, func(net *network.Network) {
		l := &living{twoSites: &twoSites{proxied: &proxied{postgresNodes: &postgresNodes{t: t}}, net: net}, plan: plan,
			home: postgresHome(t), began: time.Now(), bins: map[int]string{}, old: majorOf(t, bins[0]),
			off: map[protocol.NodeID]fate{}, record: life.Record{SegmentBytes: lifeSegmentMB << 20}}
		t.Cleanup(l.keepEvidence)
		l.logf("seed %d: %v", seed, plan)
		for _, bin := range bins {
			l.next = majorOf(t, bin)
			l.bins[l.next] = guardedLinks(t, fmt.Sprint(l.home, "/", l.next), bin)
		}
		l.tool = tool(l)
		l.found()
		stopWatching, stopWriting := l.watch(), l.write()
		l.must(l.retry("the first backup", l.takeBackup))
		for _, round := range plan.Rounds {
			l.play(round)
		}
		l.comeToRest(stopWriting)
		stopWatching()
		l.readNodes()
		l.Shutdown(true)
		l.restoreBackups(rand.New(rand.NewPCG(seed, 1)))
		r := l.record
		l.logf("%d commits, %d stated losses, %d backups, %d archived files, %d subscriptions, %d statuses", len(r.Rows),
			len(r.Losses), len(r.Backups), len(r.Segments), len(r.Consumers), len(r.Samples))
		for _, wrong := range life.Judge(r) {
			t.Errorf("WRONG %v", wrong)
		}
	})
}

// found starts the first site, gives it an archive and a subscriber, and adds the second site.
func (l *living) found() {
	l.setArchive(life.Up)
	l.Cluster = newClusterWith(l.t, localcluster.Config{Engine: engines.Postgres, Dir: l.home + "/c", Spares: siteNodes,
		Host: l.net.Host, Around: l.net.Around, OwnSessions: true, NodeEnv: l.tool.environ,
		Env: append(slices.Concat(patient, frugal), "AIONDB_HA_PG_BIN="+l.bins[l.old],
			fmt.Sprint("AIONDB_HA_PG_INITDB_OPTIONS=--wal-segsize=", lifeSegmentMB))})
	l.token = strings.TrimSpace(run(l.t, []string{"AIONDB_HA_AUTH_TOKEN_FILE=" + l.SecretPath()}, "token", "--api").stdout)
	l.must(l.StartAll())
	l.consumer = startSubscriber(l)
	l.sql(`create role app login password 'secret'; create extension amcheck;
		create table life (id int primary key, major int default current_setting('server_version_num')::int / 10000);
		grant all on life to app; create publication life for table life`)
	settings := slices.Concat(lifeSettings, l.tool.settings())
	if l.old >= failoverSlotsSince {
		settings = append(settings, "sync_replication_slots=on")
	}
	var set sync.WaitGroup // each command waits for the servers
	failures := make([]error, len(settings))
	for i, setting := range settings {
		set.Go(func() { failures[i] = l.retry(setting, func() error { return l.order("postgres", "set", setting) }) })
	}
	set.Wait()
	l.must(errors.Join(failures...))
	l.must(l.retry("the restart for the settings", l.restartServers))
	l.must(l.retry("the slot", l.consumer.createSlot))
	l.repair()
	l.consumer.subscribe()
	if l.plan.RoundTrip > 0 {
		links := layout.TwoSites(siteNodes, layout.Apart(l.plan.RoundTrip))
		l.across(func(from, to int) error { return l.net.SetLink(from, to, links(from, to)) })
	}
	l.address = startProxy(l.t, l.Cluster, "--wait", "2m")
}

// play runs the operations of a round together. One may be refused or fail because of the other or of the archive. It
// must then succeed alone.
func (l *living) play(round life.Round) {
	l.logf("round: %v", round)
	l.setArchive(round.Archive)
	l.must(l.fillSegments())
	failures := make([]error, len(round.Operations))
	var running sync.WaitGroup
	for i, o := range round.Operations {
		running.Go(func() {
			<-time.After(o.Delay)
			failures[i] = l.operate(o)
			l.logf("%v has ended: %v", o, failures[i])
		})
	}
	l.limitOutage(round, running.Wait)
	for i, o := range round.Operations {
		if o.Kind == life.Disaster {
			l.must(failures[i])
		}
	}
	l.repair()
	l.consumer.attend()
	for i, o := range round.Operations {
		if failures[i] == nil {
			continue
		}
		if needsArchive(o) {
			l.setArchive(life.Up)
		}
		l.must(l.retry(o.String()+" alone", func() error { return l.operate(o) }))
		l.repair()
		l.consumer.attend()
	}
	var down bool
	l.note(func(*life.Record) { down = l.archive == life.Down })
	if !down {
		l.must(l.retry("the backup that the status asks for", l.backUpOnAdvice))
	}
}

func needsArchive(o life.Operation) bool { return o.Kind == life.Upgrade || o.Kind == life.TakeBackup }

// limitOutage calls wait, and repairs the archive meanwhile if an operation may wait for it. The status must have
// warned by then.
func (l *living) limitOutage(round life.Round, wait func()) {
	if round.Archive == life.Down && slices.ContainsFunc(round.Operations, needsArchive) {
		defer time.AfterFunc(2*life.NoticeWithin, func() { l.setArchive(life.Up) }).Stop()
	}
	wait()
}

// comeToRest repairs the archive, stops the clients, and waits until the archive is complete and the status is green.
// If that never happens, the judge says what is missing.
func (l *living) comeToRest(stopWriting func()) {
	l.setArchive(life.Up)
	green := func() bool {
		if err := l.backUpOnAdvice(); err != nil {
			l.logf("the backup that the status asks for: %v", err)
		}
		_, _ = l.onPrimary("select pg_log_standby_snapshot()") // the copies of a new slot would wait 15 s for one
		s, err := l.sample()
		if l.old < failoverSlotsSince && slices.Contains(s.Codes, codes.PostgresSlotLeftOver) {
			l.consumer.dropLeftSlots()
		}
		return err == nil && len(s.Codes) == 0
	}
	const archiverRetry = 75 * time.Second // PostgreSQL pauses for a minute after three failures
	holdsAtPace(l.t, archiverRetry, lifePace, green)
	l.must(l.fillSegments())
	stopWriting()
	l.must(l.retry("the last WAL file", l.switchWAL))
	l.consumer.finish()
	holdsAtPace(l.t, 2*life.NoticeWithin, lifePace, func() (complete bool) {
		l.note(func(r *life.Record) { complete = r.Archived(l.now()) })
		return green() && complete && l.hasCurrentBackup()
	})
}

// keepEvidence copies the files of a life that has failed.
func (l *living) keepEvidence() {
	if dir := os.Getenv(lifeKeepEnv); dir != "" && l.t.Failed() {
		dir = filepath.Join(dir, strings.ReplaceAll(l.t.Name(), "/", "-"))
		l.must(errors.Join(os.RemoveAll(dir), os.MkdirAll(filepath.Dir(dir), 0o755)))
		_, err := outputOf(exec.Command("cp", "-a", "--sparse=always", l.home, dir))
		l.logf("copied the files to %s: %v", dir, err)
	}
}

func (l *living) now() time.Duration { return time.Since(l.began) }

func (l *living) logf(format string, args ...any) {
	fmt.Fprintf(l.t.Output(), "%s %5.1f s  %s\n", time.Now().Format(time.TimeOnly), l.now().Seconds(),
		fmt.Sprintf(format, args...))
}

// note gives access to the record.
func (l *living) note(change func(*life.Record)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	change(&l.record)
}

// retry repeats an attempt until it succeeds, like a patient operator.
func (l *living) retry(what string, attempt func() error) (err error) {
	if holdsAtPace(l.t, lifePatience, lifePace, func() bool { err = attempt(); return err == nil }) {
		return nil
	}
	return fmt.Errorf("STUCK at %s: %w", what, err)
}

// primary returns the status of the node that is primary now.
func (l *living) primary() (localcluster.Status, error) {
	ids := []protocol.NodeID{max(1, protocol.NodeID(l.lastPrimary.Load()))}
	for _, n := range l.Nodes() {
		ids = append(ids, n.ID)
	}
	for _, id := range ids {
		if s, err := l.Status(l.t.Context(), id); err == nil && s.Role == protocol.RolePrimary {
			l.lastPrimary.Store(uint64(s.NodeID))
			return s, nil
		}
	}
	return localcluster.Status{}, errors.New("there is no primary")
}

// onPrimary returns the first column of a query.
func (l *living) onPrimary(query string) ([]string, error) {
	s, err := l.primary()
	if err != nil {
		return nil, err
	}
	return l.ask(s.NodeID, query)
}

// program runs the program under test on the machine of a node.
func (l *living) program(id protocol.NodeID, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(l.t.Context(), postgresPatience)
	defer cancel()
	needs := []protocol.NodeID{id}
	for _, n := range l.Nodes() {
		if args[0] == "move" && slices.Contains(strings.Split(args[2], ","), n.ID.String()) {
			needs = append(needs, n.ID)
		}
	}
	l.commands.Store(&cancel, needs)
	defer l.commands.Delete(&cancel)
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env = slices.Concat(os.Environ(), l.tool.environ(l.Node(id)),
		[]string{"NO_COLOR=1", "AIONDB_HA_API_TOKEN=" + l.token, "AIONDB_HA_API_ADDR=" + l.Node(id).APIAddr})
	out, err := outputOf(cmd)
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		l.t.Errorf("a command hangs: %v", err)
	}
	return out, err
}

// order runs it on the primary's.
func (l *living) order(args ...string) error {
	s, err := l.primary()
	if err == nil {
		_, err = l.program(s.NodeID, args...)
	}
	return err
}

// outputOf runs a command. Its error has what the command has printed.
func outputOf(cmd *exec.Cmd) (string, error) {
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s %s: %w: %s%s", filepath.Base(cmd.Path), strings.Join(cmd.Args[1:], " "), err, out,
			bytes.TrimSpace(stderr.Bytes()))
	}
	return string(out), err
}
