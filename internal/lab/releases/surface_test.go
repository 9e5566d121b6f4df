package releases

import (
	"debug/elf"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/settings"
)

func missing(old, now []string) []string {
	return slices.DeleteFunc(slices.Clone(old), func(name string) bool { return slices.Contains(now, name) })
}

// onlyGrows fails if now lacks a name of the release. atLeast catches a list that was not read properly.
func onlyGrows(t *testing.T, old, now []string, atLeast int) {
	t.Helper()
	t.Logf("the release has %d", len(old))
	if len(old) < atLeast {
		t.Errorf("found only %q in the release", old)
	}
	for _, name := range missing(old, now) {
		t.Errorf("%s is gone: bring it back, and mark it as deprecated", name)
	}
}

// code returns the Go code in a directory of a version, without tests.
func code(t *testing.T, version, dir string) string {
	files, err := filepath.Glob(filepath.Join(source(t, version), dir, "*.go"))
	check(t, err)
	var text strings.Builder
	for _, file := range files {
		if !strings.HasSuffix(file, "_test.go") {
			text.WriteString(read(t, file))
		}
	}
	return text.String()
}

// commandLine lists the commands below path and their flags, as the help shows them.
func commandLine(t *testing.T, version string, path ...string) []string {
	help := in(t, "").run(binary(t, version), append(slices.Clone(path), "--help")...)
	name := strings.Join(path, " ")
	all := []string{name}
	for _, flag := range slices.Concat(matches(`(?m)^ {2,6}(?:-\w, )?(--[a-z-]+)\b[^\n]*  `, help),
		matches(`(?m)^  (-\w)\b`, help)) {
		all = append(all, name+" "+flag)
	}
	if len(path) > 0 {
		_, help, _ = strings.Cut(help, "\nCommands:\n")
		help, _, _ = strings.Cut(help, "\n\n")
	}
	for _, below := range matches(`(?m)^  ([a-z-]+(?: [a-z]+)?)[^a-z\n]*  \S`, help) {
		all = append(all, commandLine(t, version, slices.Concat(path, strings.Fields(below))...)...)
	}
	return all
}

func TestFlagsOnlyGrow(t *testing.T) {
	now := commandLine(t, checkout)
	each(t, releases, func(t *testing.T, release string) { onlyGrows(t, commandLine(t, release), now, 200) })
}

func TestSettingsOnlyGrow(t *testing.T) {
	now := []string{settings.Config().Name}
	for _, o := range settings.Options() {
		now = append(now, o.Name)
	}
	each(t, releases, func(t *testing.T, release string) {
		onlyGrows(t, matches(`\bName: +"([a-z-]+)"`, code(t, release, "internal/settings")), now, 35)
	})
}

// ask sends a request whose body is not JSON, so that it gives no order.
func ask(t *testing.T, n localcluster.Node, method, path string) (status int, body string) {
	request, err := http.NewRequestWithContext(soon(t), method, "http://"+n.APIAddr+path, strings.NewReader("x"))
	check(t, err)
	answer, err := http.DefaultClient.Do(request)
	check(t, err)
	defer answer.Body.Close()
	if path == "/metrics" { // others may be streams
		text, err := io.ReadAll(answer.Body)
		check(t, err)
		body = string(text)
	}
	return answer.StatusCode, body
}

func TestRoutesOnlyGrow(t *testing.T) {
	n := start(t, newCluster(t, localcluster.Config{Nodes: 1, Binary: binary(t, checkout)}))
	placeholders := strings.NewReplacer("{id}", "x", "{key}", "k", "{name}", "k", "{$}", "")
	each(t, releases, func(t *testing.T, release string) {
		old := matches(`"([A-Z]+ /[^"]*)"(?:: +\{Scope|, id: )`, code(t, release, "internal/httpapi"))
		for _, probe := range matches(`Probe\w+ += "([a-z-]+)"`, code(t, release, "api")+
			code(t, release, "internal/httpapi")) {
			old = append(old, "GET /"+probe, "OPTIONS /"+probe)
		}
		old = append(old, "PUT /v1/kv/k", "GET /v1/kv/k", "DELETE /v1/kv/k", "PUT /v1/config/k", "GET /v1/config/k",
			"PUT /v1/data/k", "GET /v1/data/k", "DELETE /v1/data/k", "GET /v1/data") // outside the table of routes
		var now []string
		for _, route := range old {
			method, path, _ := strings.Cut(placeholders.Replace(route), " ")
			if method == http.MethodGet && strings.HasSuffix(path, "/k") { // a missing key is a 404 too
				ask(t, n, http.MethodPut, path)
			}
			if status, _ := ask(t, n, method, path); status != http.StatusNotFound && status != http.StatusMethodNotAllowed {
				now = append(now, route)
			}
		}
		onlyGrows(t, old, now, 35)
	})
}

func TestMetricsOnlyGrow(t *testing.T) {
	c := newCluster(t, localcluster.Config{Binary: binary(t, checkout)})
	client(t, start(t, c)).run(binary(t, checkout), "switchover")
	declared := func(version string) []string {
		return matches(`(?:\b(?:gauge|count|counter|flag)\(|Sample\{Name: )"([a-z0-9_]*[a-z0-9])"`,
			code(t, version, ".")+code(t, version, "internal/httpapi/metrics"))
	}
	// These nodes have no certificates, all have a vote, and their database reports no condition. The code stands in for
	// those metrics.
	absent := regexp.MustCompile(`certificate|^aiondb_ha_replica_|^(serving|replay_lag_lsns|copy_(done|total)_bytes)$`)
	now := slices.DeleteFunc(declared(checkout), func(name string) bool { return !absent.MatchString(name) })
	each(t, releases, func(t *testing.T, release string) {
		old := declared(release)
		eventually(t, func() error { // some need a measurement first
			for _, n := range c.Nodes() {
				_, text := ask(t, n, http.MethodGet, "/metrics")
				now = append(now, missing(matches(`(?m)^(?:# TYPE )?aiondb_ha_(\w+)`, text), now)...)
			}
			if gone := missing(old, now); len(gone) > 0 {
				return fmt.Errorf("the metrics %q are gone", gone)
			}
			return nil
		})
		onlyGrows(t, old, now, 20)
	})
}

func TestCSymbolsOnlyGrow(t *testing.T) {
	file, err := elf.Open(library(t))
	check(t, err)
	defer file.Close()
	symbols, err := file.DynamicSymbols()
	check(t, err)
	var exported []string
	for _, s := range symbols {
		exported = append(exported, s.Name)
	}
	header := func(version string) string { // without comments, and with its macros
		return in(t, source(t, version)).run("cc", "-E", "-dD", "-P", "capi/aiondb_ha.h")
	}
	each(t, releases[1:], func(t *testing.T, release string) {
		const names = `\b((?:aha|AHA)_\w+(?: = -?\d+)?)`
		onlyGrows(t, matches(names, header(release)), matches(names, header(checkout)), 20)
		onlyGrows(t, matches(`(?m)^\w[^(\n]*\b(aha_\w+)\([^){]*\);`, header(release)), exported, 5)
	})
}

func TestNodeAddWithIDRegistersADatabase(t *testing.T) {
	program := binary(t, checkout)
	c := newCluster(t, localcluster.Config{Binary: program})
	cli := client(t, start(t, c))
	for _, line := range []string{"node add 4 " + freeAddr(t), "shard assign 7 0 4", "node add 5 " + freeAddr(t),
		"node remove 5"} {
		cli.run(program, strings.Fields(line)...)
	}
	if s, err := c.API(1).Status(soon(t)); err != nil || s.Quorum.Voters != 3 {
		t.Errorf("the voters are %+v, %v", s.Quorum, err)
	}
}
