package e2e

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/aiondb/aiondb-ha/internal/credentials/pki"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/internal/lab/network/networktest"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

// incidentsEnv enables the incidents that CI has no time for.
const incidentsEnv = "AIONDB_E2E_INCIDENTS"

// stricken is the node that the runbook's examples name.
const stricken protocol.NodeID = 2

// incident is a fault, and what the person on call must be told about it.
type incident struct {
	name      string
	inCI      bool
	atPrimary bool // the stricken node is primary; otherwise node 1 is
	nonVoters int
	prepare   func(*onCall) // before the nodes start
	strike    func(*onCall)
	code      string   // of the first finding
	says      string   // matches the first three lines of the status
	alert     string   // fires at some time, as a selector of labels; "": AiondbHaWarning with the code
	pages     []string // all that page within ten minutes
	// mend does what the runbook can only describe, and remedy replaces the section of the code.
	mend, remedy func(*onCall)
}

var incidents = []incident{
	{name: "lost_quorum", code: "no_quorum", says: `No quorum: 1 of 3.*\n.*recover`,
		alert: `alertname="AiondbHaNoPrimary"`, pages: []string{"AiondbHaNoPrimary"},
		strike: func(o *onCall) { o.crash(2); o.crash(3) }},
	{name: "lost_site", code: "no_quorum", says: `No quorum: 0 of 3.*\n.*recover`, nonVoters: siteNodes,
		alert: `alertname="AiondbHaNoPrimary"`, pages: []string{"AiondbHaNoPrimary"},
		strike: (*onCall).loseFirstSite, remedy: (*onCall).recoverSecondSite},
	{name: "full_disk", code: "raft_log_unwritable", says: `node 2: free space`, atPrimary: true,
		alert: `alertname="AiondbHaDiskFull"`, pages: []string{"AiondbHaDiskFull", "AiondbHaCritical"},
		prepare: (*onCall).mountSmallDisk, strike: (*onCall).fillSmallDisk},
	{name: "abandoned_slot", code: "postgres_slot_abandoned", says: "nobody uses the slot changes", atPrimary: true,
		strike: (*onCall).abandonSlot},
	{name: "stuck_archive", code: "postgres_archive_stuck", says: "archive_command hangs", atPrimary: true,
		alert: `alertname="AiondbHaArchiveBehind"`, strike: (*onCall).hangArchive,
		mend: func(o *onCall) { o.must(os.Remove(o.home + "/archive/hangs")) }},
	{name: "wiped_node", code: "state_lost", says: "node replace 2",
		strike: func(o *onCall) { o.whileStopped(os.RemoveAll) }},
	{name: "damaged_raft_log", code: "raft_log_damaged", says: `node 2 has a damaged .*raft_log.jsonl, line \d`,
		inCI: true, strike: (*onCall).damageRaftLog},
	{name: "closed_port", code: "link_closed", says: "node 2 accepts no new connection", strike: (*onCall).closeHAPort},
	{name: "expired_certificate", code: "certificate_expired", says: "node 2.*certificate expired",
		alert: `alertname="AiondbHaCritical", code="certificate_expired"`, pages: []string{"AiondbHaCritical"},
		prepare: (*onCall).issueCertificates, strike: (*onCall).expireCertificate},
	{name: "cut_second_site", code: "replica_cut_off", says: "link between the sites", nonVoters: siteNodes,
		strike: func(o *onCall) { o.across(o.net.Cut) }, mend: func(o *onCall) { o.across(o.net.Mend) }},
	{name: "forgotten_pause", code: "failover_paused", says: "aiondb-ha resume", alert: `alertname="AiondbHaPaused"`,
		strike: func(o *onCall) { o.enter(1, "aiondb-ha pause") }},
	{name: "server_does_not_start", code: "postgres_start_failed", says: "node 2.*pg_notify",
		strike: func(o *onCall) {
			o.whileStopped(func(dir string) error { return os.RemoveAll(dir + "/postgres/data/pg_notify") })
		}},
	{name: "server_has_a_wrong_setting", code: "postgres_start_failed", says: "node 2.*(postgresql.conf|wrok_mem)",
		strike: func(o *onCall) {
			o.whileStopped(func(dir string) error {
				o.enter(stricken, "echo wrok_mem = 1MB >>"+dir+"/postgres/data/postgresql.conf")
				return nil
			})
		},
		remedy: func(o *onCall) {
			o.enter(stricken, "sed -i /wrok_mem/d "+o.Node(stricken).PostgresDir()+"/data/postgresql.conf")
		}},
	{name: "interrupted_upgrade", code: "upgrade_unfinished", says: `upgrade is not finished\n.*--cancel`,
		alert:  `alertname="AiondbHaCritical", code="upgrade_unfinished"`,
		pages:  []string{"AiondbHaCritical", "AiondbHaNoPrimary"},
		strike: (*onCall).interruptUpgrade},
}

// In each incident, the first three lines of the status name the cause, the right alerts fire, and the commands of the
// runbook lead back to green without a lost row.
func TestIncidents(t *testing.T) {
	for _, in := range incidents {
		t.Run(in.name, func(t *testing.T) {
			if !in.inCI && os.Getenv(incidentsEnv) == "" {
				t.Skip("takes up to two minutes: make postgres-incidents")
			} else if _, err := exec.LookPath("promtool"); err != nil || os.Geteuid() != 0 {
				t.Skip("needs root and promtool")
			}
			networktest.Run(t, siteNodes+in.nonVoters, func(net *network.Network) {
				o := startOnCall(t, net, in)
				in.strike(o)
				o.awaitDiagnosis(in)
				o.expectAlerts(in)
				if in.mend != nil {
					in.mend(o)
				}
				if in.remedy != nil {
					in.remedy(o)
				} else {
					o.follow("findings.md#"+in.code, stricken)
				}
				o.awaitGreen()
				o.expectNoAlert()
				o.expectAllRows()
			})
		})
	}
}

// whileStopped changes the data directory of the stricken node between a stop and a start.
func (o *onCall) whileStopped(change func(dir string) error) {
	o.systemctl("stop", stricken)
	o.must(change(o.Node(stricken).DataDir))
	o.must(o.Start(stricken))
}

// loseFirstSite lets the second site get all rows first, because no recovery could save the others.
func (o *onCall) loseFirstSite() {
	o.must(o.load.Close())
	o.whole()
	for id := range protocol.NodeID(siteNodes) {
		o.crash(id + 1)
	}
}

func (o *onCall) recoverSecondSite() {
	o.follow("lost-quorum.md#when-the-majority-is-lost", siteNodes+1)
	o.awaitDiagnosis(incident{code: "lost_in_recovery"})
	for id := range protocol.NodeID(siteNodes) {
		o.follow("findings.md#lost_in_recovery", id+1)
		o.Leave(id + 1)
	}
	o.expectStoredRows()
	o.startWriting()
}

// mountSmallDisk gives the stricken node a file system of its own.
func (o *onCall) mountSmallDisk() {
	dir := o.Node(stricken).DataDir
	o.must(os.MkdirAll(dir, 0o711))
	o.must(syscall.Mount("tmpfs", dir, "tmpfs", 0, "size=256m,mode=0711"))
	o.t.Cleanup(func() { o.Shutdown(true); o.must(syscall.Unmount(dir, syscall.MNT_DETACH)) })
}

// fillSmallDisk fills that disk with data that a node has once set aside. A growing database would also take what
// becomes free later, so it goes on until the node has noticed.
func (o *onCall) fillSmallDisk() {
	dir := o.Node(stricken).PostgresDir() + "/data.discarded-20260101T000000Z"
	o.must(os.Mkdir(dir, 0o700))
	f, err := os.Create(dir + "/table")
	o.must(err)
	defer f.Close()
	piece := make([]byte, 1<<20)
	await(o.t, "another node takes over", func() bool {
		if _, err := f.Write(piece); !errors.Is(err, syscall.ENOSPC) {
			o.must(err)
			return false
		}
		s, err := o.API(1).Status(o.t.Context())
		return err == nil && s.Primary != stricken && s.Primary != protocol.NoNode
	})
}

func (o *onCall) writeSegments(count int) {
	for range count {
		o.sqlOn(stricken, "select pg_logical_emit_message(true, 'filler', ''), pg_switch_wal()")
	}
}

func (o *onCall) abandonSlot() {
	o.enter(1, "aiondb-ha postgres set aiondb_ha.slot_limit=16MB")
	o.sql("select pg_create_physical_replication_slot('changes', true)")
	o.writeSegments(20)
}

// hangArchive makes the archive's command hang for good, as on a dead connection.
func (o *onCall) hangArchive() {
	o.enter(1, fmt.Sprintf(`aiondb-ha postgres set archive_mode=on
		aiondb-ha postgres set 'archive_command=if [ -e %[1]s/hangs ]; then while [ -d %[1]s ]; do sleep 1; done; fi; `+
		`cp %%p %[1]s/%%f'
		aiondb-ha postgres restart %s`, o.home+"/archive", o.Node(1).DataDir))
	o.lead(stricken)
	o.sql("select pg_backup_start('taken', true); select pg_backup_stop()")
	o.awaitStatus(`\nbackup +\S+ ago\n`)
	o.must(os.WriteFile(o.home+"/archive/hangs", nil, 0o644))
	o.writeSegments(2)
	o.awaitStatus(`\narchive .* behind\n`)
}

func (o *onCall) damageRaftLog() {
	o.whileStopped(func(string) error {
		path := o.Node(stricken).StateDir() + "/raft_log.jsonl"
		text, err := os.ReadFile(path)
		o.must(err)
		text[bytes.IndexByte(text, '\n')+20] ^= 1
		return os.WriteFile(path, text, 0o600)
	})
	const restarts = 3 // systemd would go on for ever
	for i := 0; ; i++ {
		if o.Excuse(stricken); o.WaitExit(within(o.t, patience), stricken) == nil || o.Running(stricken) {
			o.t.Fatal("the node has not refused its log")
		} else if i == restarts {
			return
		}
		o.must(o.Start(stricken))
	}
}

func (o *onCall) closeHAPort() {
	if network.Tool("nft") == "" {
		o.t.Skip("needs nft")
	}
	o.enter(stricken, o.localize(stricken, `nft add table inet filter
		nft add chain inet filter input '{ type filter hook input priority 0; }'
		nft add rule inet filter input tcp dport 7600 tcp flags == syn drop`))
}

func (o *onCall) issueCertificates() {
	o.enter(1, "aiondb-ha cert ca pki; for n in 1 2 3; do aiondb-ha cert node $n pki; done; cp pki/node* pki/ca.pem etc")
	for _, n := range o.Nodes() {
		own := fmt.Sprint(o.home, "/etc/node-", n.ID)
		o.settings[n.ID] = []string{"AIONDB_HA_TLS_CA=" + o.home + "/etc/ca.pem", "AIONDB_HA_TLS_CERT=" + own + ".pem",
			"AIONDB_HA_TLS_KEY=" + own + "-key.pem"}
	}
}

// expireCertificate installs a certificate that lasts just long enough for the node to load it.
func (o *onCall) expireCertificate() {
	cert, err := os.ReadFile(o.home + "/pki/ca.pem")
	o.must(err)
	key, err := os.ReadFile(o.home + "/pki/ca-key.pem")
	o.must(err)
	pair, err := pki.NewNode(pki.Pair{Cert: cert, Key: key}, stricken, transport.NodeURI(stricken), 10*time.Second)
	o.must(errors.Join(err, os.WriteFile(o.home+"/etc/node-2.pem", pair.Cert, 0o600),
		os.WriteFile(o.home+"/etc/node-2-key.pem", pair.Key, 0o600)))
	o.must(syscall.Kill(o.PID(stricken), syscall.SIGHUP))
}

// interruptUpgrade kills the operator's command while pg_upgrade hangs. After the loss of a node, the cluster would go
// back or on by itself.
func (o *onCall) interruptUpgrade() {
	later := os.Getenv(nextBinEnv)
	if later == "" {
		o.t.Skip("needs two major versions of PostgreSQL: make postgres-incidents")
	}
	version := strconv.Itoa(majorOf(o.t, later))
	program := guardedLinks(o.t, filepath.Join(o.home, version), later) + "/pg_upgrade"
	script := fmt.Sprintf(gateScript, o.home+"/gate", later+"/pg_upgrade")
	o.must(errors.Join(os.WriteFile(o.home+"/gate/pattern", []byte(afterTheStop), 0o644), os.Remove(program),
		os.WriteFile(program, []byte(script), 0o755)))
	o.enter(1, "aiondb-ha postgres upgrade "+version+" & until [ -e gate/reached ]; do kill -0 $!; sleep 0.2; done\n"+
		"kill -9 $!")
}
