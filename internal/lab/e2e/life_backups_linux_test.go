package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/aiondb/aiondb-ha/internal/findings/codes"
	"github.com/aiondb/aiondb-ha/internal/lab/life"
	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/protocol"
)

// backupTool archives WAL, and takes and restores base backups.
type backupTool interface {
	// environ and settings configure a node and the servers.
	environ(localcluster.Node) []string
	settings() []string
	archiveDir() string
	// take makes a backup of the primary.
	take(primary localcluster.Node) error
	list() ([]life.Backup, error)
	// restore starts a server in a new directory. The target is a time, or "" for the end.
	restore(b life.Backup, target, dir string) (*loneServer, error)
}

// archiveFaults is a line for a shell that fails or waits as the file of setArchive says.
func (l *living) archiveFaults() string {
	return fmt.Sprintf("read state <%s/condition; case $state in %s) exit 1 ;; %s) sleep 1.5 ;; esac", l.home, life.Down,
		life.Slow)
}

func (l *living) setArchive(a life.Archive) {
	l.mu.Lock()
	defer l.mu.Unlock()
	path := l.home + "/condition"
	if err := errors.Join(os.WriteFile(path+".new", []byte(a+"\n"), 0o644), os.Rename(path+".new", path)); err != nil {
		l.t.Error(err)
	}
	if l.archive != a {
		l.logf("the archive is %s", a)
	}
	l.archive = a
}

func (l *living) takeBackup() error {
	s, err := l.primary()
	if err == nil {
		err = l.tool.take(l.Node(s.NodeID))
		l.logf("a backup of node %d: %v", s.NodeID, err)
	}
	return err
}

// backUpOnAdvice takes a backup if the status asks for one.
func (l *living) backUpOnAdvice() error {
	s, err := l.primary()
	if !slices.ContainsFunc(s.Findings, func(f protocol.Finding) bool {
		return f.Code == codes.PostgresBackupNeeded || f.Code == codes.PostgresArchiveHole
	}) {
		return err
	}
	backups, err := l.tool.list()
	fresh := func(b life.Backup) bool { return b.Start.Timeline == s.Epoch && l.now()-b.Ended < life.NoticeWithin }
	if err != nil || slices.ContainsFunc(backups, fresh) {
		return err // the status needs a moment to notice it
	}
	return l.takeBackup()
}

func (l *living) hasCurrentBackup() bool {
	backups, _ := l.tool.list()
	return slices.ContainsFunc(backups, func(b life.Backup) bool { return b.Major == l.next })
}

// restoreBackups restores each backup to the end and to a drawn time.
func (l *living) restoreBackups(random *rand.Rand) {
	backups, err := l.tool.list()
	l.must(err)
	for _, b := range backups {
		targets := []time.Duration{life.ToEnd}
		if from, to := l.record.Targets(b); l.record.Lost(b.End) {
			targets = nil
		} else if from < to {
			targets = append(targets, from+time.Duration(random.Float64()*float64(to-from)))
		}
		for i, target := range targets {
			restore := life.Restore{Target: target}
			if restore.Rows, err = l.restore(b, target, fmt.Sprint(l.sharedDir("r"), "/", b.Name, "-", i)); err != nil {
				restore.Error = err.Error()
			}
			l.logf("backup %s of %v, restored to %v: %d commits", b.Name, b.End, target, len(restore.Rows))
			b.Restores = append(b.Restores, restore)
		}
		l.record.Backups = append(l.record.Backups, b)
	}
}

func (l *living) restore(b life.Backup, target time.Duration, dir string) (life.Rows, error) {
	defer os.RemoveAll(dir)
	at := ""
	if target != life.ToEnd {
		at = l.began.Add(target).UTC().Format("2006-01-02 15:04:05.000000-07")
	}
	server, err := l.tool.restore(b, at, dir)
	if err != nil {
		return nil, err
	}
	defer server.stop()
	return parseRows(server.ask(lifeRows))
}

// unlessAbsentHistory begins a restore_command. It starts no program for a history file that none of some directories
// has, because PostgreSQL asks for each of the thousand epochs that a recovery skips.
func unlessAbsentHistory(pattern string) string {
	return "case %f in *.history) set -- " + pattern + "/%f; test -e $1 || exit 1 ;; esac; exec "
}

// plainCopies is pg_basebackup, with cp as the archive_command.
type plainCopies struct {
	l                *living
	archive, backups string
	taken            []life.Backup
}

func newPlainCopies(l *living) backupTool {
	return &plainCopies{l: l, archive: l.sharedDir("archive"), backups: l.sharedDir("backups")}
}

func (p *plainCopies) environ(localcluster.Node) []string { return nil }
func (p *plainCopies) archiveDir() string                 { return p.archive }
func (p *plainCopies) list() ([]life.Backup, error)       { return p.taken, nil }

// settings renames each copy, because a kill would otherwise leave half a file.
func (p *plainCopies) settings() []string {
	command := "cp --sparse=always %p DIR/tmp.$$ && mv DIR/tmp.$$ DIR/%f"
	if p.l.plan.WriteOnce {
		command = "test ! -f DIR/%f && " + command
	}
	return []string{"archive_command=" + p.l.archiveFaults() + "; " + strings.ReplaceAll(command, "DIR", p.archive),
		"restore_command=" + p.l.archiveFaults() + "; cp " + p.archive + "/%f %p"}
}

func (p *plainCopies) take(n localcluster.Node) error {
	b := life.Backup{Name: strconv.Itoa(len(p.taken) + 1)}
	dir := p.backups + "/" + b.Name
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	if _, err := outputOf(p.l.asPostgres(p.l.bins[p.l.next]+"/pg_basebackup", "-D", dir, "--checkpoint=fast", "--no-sync",
		"-d", fmt.Sprintf("host=%s port=%d target_session_attrs=primary", n.PostgresDir(), n.PostgresPort()))); err != nil {
		return err
	}
	var manifest struct {
		Ranges [1]struct {
			Timeline int
			Start    string `json:"Start-LSN"`
			End      string `json:"End-LSN"`
		} `json:"WAL-Ranges"`
	}
	text, _ := os.ReadFile(dir + "/backup_manifest") // a file that is missing does not parse
	version, _ := os.ReadFile(dir + "/PG_VERSION")
	errs := [4]error{json.Unmarshal(text, &manifest)}
	wal := manifest.Ranges[0]
	b.Start, errs[1] = parsePosition(fmt.Sprintf("%X %s", wal.Timeline, wal.Start))
	b.End, errs[2] = parsePosition(fmt.Sprintf("%X %s", wal.Timeline, wal.End))
	b.Major, errs[3] = strconv.Atoi(strings.TrimSpace(string(version)))
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	b.Ended = p.l.now()
	p.taken = append(p.taken, b)
	return nil
}

func (p *plainCopies) restore(b life.Backup, target, dir string) (*loneServer, error) {
	_, err := outputOf(p.l.asPostgres("cp", "-a", p.backups+"/"+b.Name, dir))
	if err = errors.Join(err, os.WriteFile(dir+"/recovery.signal", nil, 0o644)); err != nil {
		return nil, err
	}
	fetch := unlessAbsentHistory(p.archive) + "cp " + p.archive + "/%f %p"
	return p.l.startLone(b.Major, dir, "restore_command="+fetch, "recovery_target_time="+target,
		"recovery_target_action=promote", "recovery_target_timeline="+p.l.timeline(b))
}

// timeline follows the manual: `latest` does not lead across a recovery, so that takes the number of the last epoch.
func (l *living) timeline(b life.Backup) string {
	r, last := l.record, b.End.Timeline
	for _, c := range r.Commits {
		if r.Rows[c.ID] == b.Major {
			last = max(last, c.After.Timeline)
		}
	}
	between := func(loss life.Loss) bool { return b.End.Timeline < loss.Epoch && loss.Epoch <= last }
	if slices.ContainsFunc(r.Losses, between) {
		return fmt.Sprint(uint64(last))
	}
	return "latest"
}
