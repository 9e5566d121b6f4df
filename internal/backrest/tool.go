package backrest

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"
)

const (
	// progressEvery is the time between two lines about one step.
	progressEvery = 2 * time.Second
	// stopGrace is how long an interrupted program may take to end its children.
	stopGrace = 30 * time.Second
	// maxComplaintBytes limits what an error quotes of a program.
	maxComplaintBytes = 2000
	// probeDir is where the nodes leave their probes in a repository.
	probeDir = "aiondb-ha"
)

// Tool runs pgBackRest on one repository.
type Tool struct {
	Options Options
	// Config is the file that has the options. Without one they go through the environment, and reach no disk.
	Config string
	Stanza string
	User   *syscall.Credential // nil: that of this process
	Say    func(format string, args ...any)
}

// command returns a program that has the user and the options of the tool.
func (t Tool) command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...) //nolint:gosec // G204: pgBackRest, or the operator's PostgreSQL
	cmd.Dir, cmd.SysProcAttr = "/", &syscall.SysProcAttr{Credential: t.User}
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(os.Interrupt) }, stopGrace
	cmd.Env = append(slices.DeleteFunc(os.Environ(), func(variable string) bool {
		return strings.HasPrefix(variable, "PG") || strings.HasPrefix(variable, "AIONDB_")
	}), "LC_ALL=C", "TZ=UTC")
	if t.Config != "" {
		cmd.Env = append(cmd.Env, "PGBACKREST_CONFIG="+t.Config)
		return cmd
	}
	cmd.Env = append(cmd.Env, "PGBACKREST_CONFIG="+os.DevNull, "PGBACKREST_LOG_LEVEL_FILE=off")
	for name, value := range t.Options {
		cmd.Env = append(cmd.Env, "PGBACKREST_"+strings.ToUpper(strings.ReplaceAll(name, "-", "_"))+"="+value)
	}
	return cmd
}

// run runs a command of pgBackRest, and returns its output.
func (t Tool) run(ctx context.Context, verb string, args ...string) ([]byte, error) {
	cmd := t.command(ctx, "pgbackrest", append([]string{verb, "--log-level-console=off", "--log-level-stderr=warn"},
		args...)...)
	var complaint bytes.Buffer
	cmd.Stderr = &complaint
	out, err := cmd.Output()
	return out, t.failure(verb, err, cmp.Or(complaint.String(), string(out)))
}

var percentDone = regexp.MustCompile(`, (\d+)\.\d\d%\)`)

// copy runs a backup or a restore, and shows its progress and its warnings.
func (t Tool) copy(ctx context.Context, verb string, args ...string) error {
	cmd := t.command(ctx, "pgbackrest", append([]string{verb, "--stanza=" + t.Stanza, "--log-level-console=detail",
		"--log-level-stderr=warn", "--no-log-timestamp"}, args...)...)
	var complaint bytes.Buffer
	cmd.Stderr = &complaint
	progress, early := t.progress(), ""
	err := eachLine(cmd, &cmd.Stdout, func(line string) {
		if found := percentDone.FindStringSubmatch(line); found != nil {
			progress("Copying: %s %%", found[1])
		} else if strings.Contains(line, "ERROR: [") { // one in the options comes before they redirect the log
			early = line
		}
	})
	if err == nil { // such as a page with a wrong checksum
		for line := range strings.Lines(complaint.String()) {
			t.Say("pgBackRest: %s", t.Options.redact(strings.TrimSpace(line)))
		}
	}
	return t.failure(verb, err, cmp.Or(complaint.String(), early))
}

// progress returns a Say that leaves out the lines that follow too soon.
func (t Tool) progress() func(string, ...any) {
	var last time.Time
	return func(format string, args ...any) {
		if time.Since(last) >= progressEvery {
			last = time.Now()
			t.Say(format, args...)
		}
	}
}

// eachLine runs a program, and calls read for each line of one of its outputs.
func eachLine(cmd *exec.Cmd, output *io.Writer, read func(string)) error {
	r, w := io.Pipe()
	*output = w
	if err := cmd.Start(); err != nil {
		return err
	}
	go func() { w.CloseWithError(cmd.Wait()) }()
	for lines := bufio.NewReader(r); ; {
		line, err := lines.ReadString('\n')
		if read(strings.TrimSpace(line)); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
	}
}

func (t Tool) failure(verb string, err error, complaint string) error {
	if errors.Is(err, exec.ErrNotFound) {
		return errors.New("pgBackRest is not installed: run `sudo apt install pgbackrest`")
	} else if err != nil {
		complaint = t.Options.redact(complaint[max(strings.Index(complaint, "ERROR"), 0):])
		return fmt.Errorf("pgbackrest %s on %s: %w: %.*s", verb, t.Options.Location(), err, maxComplaintBytes,
			strings.TrimSpace(complaint))
	}
	return nil
}

// list returns the sorted names in a directory of the repository. A missing directory has none.
func (t Tool) list(ctx context.Context, dir string) ([]string, error) {
	out, err := t.run(ctx, "repo-ls", "--output=json", dir)
	var entries map[string]struct{}
	if err == nil {
		err = json.Unmarshal(out, &entries)
	}
	delete(entries, ".")
	return slices.Sorted(maps.Keys(entries)), err
}

// probeName depends on the passphrase, because a node with another one could not use the repository.
func (t Tool) probeName(token string) string {
	return fmt.Sprintf("probe-%.16x", sha256.Sum256([]byte(token+t.Options[passphrase])))
}

// LeaveProbe writes an empty file for a random token into the repository.
func (t Tool) LeaveProbe(ctx context.Context, token string) error {
	_, err := t.run(ctx, "repo-put", probeDir+"/"+t.probeName(token))
	return err
}

// SeesProbe reports whether the repository is the one in which a probe was left.
func (t Tool) SeesProbe(ctx context.Context, token string) (bool, error) {
	names, err := t.list(ctx, probeDir)
	return slices.Contains(names, t.probeName(token)), err
}
