package e2e

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/lab/life"
)

// subscriber is a server outside the cluster with a logical subscription. Unlike pg_recvlogical, it stores its position
// with its rows, and asks each primary to go on from there.
type subscriber struct {
	*loneServer
	l     *living
	began time.Duration
}

// slotRefused matches an error of the primary that does not pass by itself, unless it says that the slot is active.
var slotRefused = regexp.MustCompile(`could not (start WAL streaming|receive data from WAL stream): ERROR: .*`)

// lastingRefusals is how often a repaired cluster refuses the subscriber before the operator gives its slot up.
const lastingRefusals = 3

func startSubscriber(l *living) *subscriber {
	dir := l.sharedDir("subscriber") + "/data"
	_, err := outputOf(l.asPostgres(l.bins[l.old]+"/initdb", "-D", dir, "-U", "postgres", "--no-sync", "--no-locale",
		"--encoding=UTF8", "--wal-segsize=1"))
	l.must(err)
	server, err := l.startLone(l.old, dir, "wal_retrieve_retry_interval=500ms")
	l.must(err)
	s := &subscriber{loneServer: server, l: l}
	s.run("create table life (id int, major int)")
	return s
}

func (s *subscriber) run(statements ...string) {
	for _, statement := range statements {
		_, err := s.ask(statement)
		s.l.must(err)
	}
}

// createSlot replaces the slot on the primary.
func (s *subscriber) createSlot() error {
	failover := ""
	if s.l.old >= failoverSlotsSince {
		failover = ", failover => true"
	}
	_, err := s.l.onPrimary(`select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = 'life';
		select pg_create_logical_replication_slot('life', 'pgoutput'` + failover + ")")
	s.began = s.l.now()
	return err
}

// dropLeftSlots drops the slot on former primaries, as the status advises. That goes on warning after a failure.
func (s *subscriber) dropLeftSlots() {
	for _, n := range s.l.Nodes() {
		_, _ = s.l.ask(n.ID, "select pg_drop_replication_slot('life') where pg_is_in_recovery()")
	}
}

func (s *subscriber) subscribe() {
	var hosts, ports []string
	for _, n := range s.l.Nodes() { // a later node on the same machine has the same socket
		hosts, ports = append(hosts, n.PostgresDir()), append(ports, strconv.Itoa(n.PostgresPort()))
	}
	s.l.must(s.l.retry("the subscription", func() error {
		_, err := s.ask(fmt.Sprintf(`create subscription life connection 'host=%s port=%s user=postgres dbname=postgres
			target_session_attrs=primary' publication life with (create_slot = false, copy_data = false)`,
			strings.Join(hosts, ","), strings.Join(ports, ",")))
		return err
	}))
}

// catchUp waits until the subscriber has the last acknowledged commits, or a lasting error. It gives up silently,
// because the judge finds what is missing.
func (s *subscriber) catchUp() (c life.Consumer) {
	var wanted []life.Commit
	s.l.note(func(r *life.Record) { wanted = slices.Clone(r.Commits[max(0, len(r.Commits)-lifeClients):]) })
	known := len(s.logged())
	holdsAtPace(s.l.t, time.Minute, lifePace, func() bool {
		rows, err := parseRows(s.ask(lifeRows))
		s.l.must(err)
		c = life.Consumer{Began: s.began, Rows: rows}
		refusals := slices.DeleteFunc(slotRefused.FindAllString(s.logged()[known:], -1),
			func(text string) bool { return strings.Contains(text, "is active") })
		if len(refusals) >= lastingRefusals {
			c.Error = refusals[len(refusals)-1]
		}
		return c.Error != "" || !slices.ContainsFunc(wanted, func(w life.Commit) bool {
			return w.Acked && (rows[w.ID] == 0) && w.Began > s.began
		})
	})
	return c
}

// attend begins a new subscription if the present one has a lasting error.
func (s *subscriber) attend() {
	if !s.l.writesWithin(postgresPatience) {
		s.l.must(errors.New("STUCK: the clients of the proxy cannot write"))
	}
	if c := s.catchUp(); c.Error != "" {
		s.l.logf("the subscriber begins anew: %s", c.Error)
		s.l.note(func(r *life.Record) { r.Consumers = append(r.Consumers, c) })
		s.run("alter subscription life disable", "alter subscription life set (slot_name = none)",
			"drop subscription life", "truncate life")
		s.l.must(s.l.retry("a new slot", s.createSlot))
		s.subscribe()
	}
}

// finish records the last subscription.
func (s *subscriber) finish() {
	c := s.catchUp()
	s.l.note(func(r *life.Record) { r.Consumers = append(r.Consumers, c) })
}
