package machines

import (
	"os"
	"slices"
	"strings"
	"testing"
)

// step is a part of docs/start/install.md: where it happens, and its commands.
type step struct {
	where    string
	commands []string
}

// The headings of the steps.
const (
	onFirst       = "On the first machine"
	onOthers      = "On the other two machines"
	onPrimary     = "On the primary"
	onApplication = "On the application's machine"
	onAny         = "On any of them"
)

func section(t *testing.T, page, heading string) string {
	t.Helper()
	raw, err := os.ReadFile("../../../docs/" + page)
	_, text, found := strings.Cut(string(raw), "\n## "+heading+"\n")
	if !found {
		t.Fatalf("docs/%s has no section %q: %v", page, heading, err)
	}
	text, _, _ = strings.Cut(text, "\n## ")
	return text
}

// commandsIn returns the indented lines of a text. A here-document belongs to its command.
func commandsIn(text string) (commands []string) {
	open := false
	for line := range strings.Lines(text) {
		line, is := strings.CutPrefix(line, "    ")
		switch {
		case !is:
		case open:
			commands[len(commands)-1] += line
			open = line != "END\n"
		case len(commands) > 0 && strings.HasSuffix(commands[len(commands)-1], "\\\n"):
			commands[len(commands)-1] += line
		default:
			commands, open = append(commands, line), strings.HasSuffix(line, "<<END\n")
		}
	}
	return commands
}

func readSteps(t *testing.T) (steps []step) {
	all := section(t, "start/install.md", "From bare machines to the first commit")
	for _, text := range strings.Split(all, "\n### ")[1:] {
		where, text, _ := strings.Cut(text, "\n")
		steps = append(steps, step{where, commandsIn(text)})
	}
	return steps
}

// Copies of invitations and the application's own SQL do not count.
func TestPageHasThreeCommandsAMachine(t *testing.T) {
	var order []string
	count := map[string]int{}
	for _, s := range readSteps(t) {
		order = append(order, s.where)
		for _, command := range s.commands {
			if line, _, _ := strings.Cut(command, "\n"); strings.ContainsAny(line, ";&|") {
				t.Errorf("%s: several commands in one line: %s", s.where, line)
			} else if !strings.HasPrefix(line, "scp ") && !strings.Contains(line, "psql ") {
				count[s.where]++
			}
		}
	}
	if want := []string{onFirst, onOthers, onPrimary, onApplication, onAny}; !slices.Equal(order, want) {
		t.Fatalf("the page has the steps %q, and TestInstall knows %q", order, want)
	}
	for _, where := range []string{onFirst, onOthers, onApplication} {
		if n := count[where] + count[onPrimary] + count[onAny]; count[where] == 0 || n > 3 {
			t.Errorf("%s: %d commands, want at most 3", where, n)
		}
	}
}
