package aiondb

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"

	"github.com/aiondb/aiondb-ha/internal/pace"
)

var versionLine = regexp.MustCompile(`(?m)^aiondb ([\w.+-]{1,40})(\s|$)`)

// program follows the version of the server's program, which somebody may replace under a running node.
type program struct {
	first, installed note // "": not known
}

// watch asks for the version whenever the file has changed, until ctx ends.
func (p *program) watch(ctx context.Context, bin string) {
	var asked os.FileInfo
	look := func() {
		file, err := os.Stat(bin)
		if err != nil || asked != nil && os.SameFile(file, asked) && file.ModTime().Equal(asked.ModTime()) {
			return
		}
		version := askVersion(ctx, bin)
		if asked = file; p.first.Load() == "" {
			p.first.Store(version)
		}
		p.installed.Store(version)
	}
	look()
	every(ctx, pace.PollSlow, look)
}

// askVersion returns the version of a program, or "". A script that drops the argument starts a server without files.
func askVersion(ctx context.Context, bin string) string {
	ctx, cancel := context.WithTimeout(ctx, 2*pace.Patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, bin, "--version")
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LD_LIBRARY_PATH=" + os.Getenv("LD_LIBRARY_PATH"),
		"AIONDB_IN_MEMORY=true", "AIONDB_PGWIRE_LISTEN_ADDR=127.0.0.1:0", "AIONDB_OBSERVABILITY_PORT=0"}
	cmd.WaitDelay = 2 * pace.PatienceBrief
	out, _ := cmd.Output() // the start of a server reports what is wrong with the program
	if found := versionLine.FindSubmatch(out); found != nil {
		return string(found[1])
	}
	return ""
}

// name returns the name of the server with the version that it had when the node started.
func (p *program) name() string {
	if version := p.first.Load(); version != "" {
		return "AionDB " + version
	}
	return "AionDB"
}

// warning returns a text if the next server would have another version than those that run.
func (p *program) warning() string {
	first, installed := p.first.Load(), p.installed.Load()
	if installed == "" || installed == first {
		return ""
	}
	return fmt.Sprintf("AionDB %s is installed, and the node has started with %s: restart the node", installed, first)
}
