package settings

import (
	"flag"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
)

var update = flag.Bool("update", false, "write the reference of the settings and the sample")

const (
	samplePath = "../../deploy/config.sample.yml"
	// generated ends the part of a file that is edited by hand.
	generated = "The rest is generated: go test ./internal/settings -update"
)

func TestReferenceAndSampleAreCurrent(t *testing.T) {
	table, sample := " -->\n\n| key | value | default | meaning | live |\n| --- | --- | --- | --- | --- |\n", "\n"
	wrap := regexp.MustCompile(`(.{1,100})(?: |$)`)
	for _, o := range Options() {
		keys := strings.Join(append([]string{o.FileKey()}, o.Aliases...), "`, `")
		table += fmt.Sprintf("| `%s` | `%s` | %s | %s | %s |\n", keys, strings.ReplaceAll(o.Value, "|", `\|`), o.Default,
			o.Help, map[bool]string{true: "yes"}[o.Live])
		if o.Default != "" {
			o.Help += " (default: " + o.Default + ")"
		}
		if text, _ := os.ReadFile(samplePath); !strings.Contains(string(text), "\n"+o.FileKey()+":") {
			sample += fmt.Sprintf("\n%s#%s: %s\n", wrap.ReplaceAllString(o.Help, "# $1\n"), o.FileKey(), o.Value)
		}
	}
	for path, want := range map[string]string{"../../docs/reference/settings.md": table, samplePath: sample} {
		text, err := os.ReadFile(path)
		head, got, found := strings.Cut(string(text), generated)
		switch {
		case !found:
			t.Errorf("%s lacks %q: %v", path, generated, err)
		case *update:
			write(t, path, []byte(head+generated+want))
		case got != want:
			t.Errorf("%s is out of date: run go test ./internal/settings -update", path)
		}
	}
}

func TestSampleIsValid(t *testing.T) {
	if s := mustLoad(t, []string{"AIONDB_HA_AUTH_TOKEN=" + secretA}, "--config", samplePath); len(s.Node.Nodes) != 3 {
		t.Errorf("nodes %q", s.Node.Nodes)
	}
}
