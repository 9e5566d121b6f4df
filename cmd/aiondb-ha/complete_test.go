package main

import (
	"net"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
)

// TestCompletion requests completions as the scripts of the shells do.
func TestCompletion(t *testing.T) {
	c := newCLI(t, fakenode.New())
	for _, key := range []string{"app/a", "app/b", "other", "\x1b[2J", "a\nb"} {
		if code, _, stderr := c.run("", "kv", "put", key, "v"); code != 0 {
			t.Fatal(stderr)
		}
	}
	for _, test := range []struct{ line, want string }{
		{"sw|", "switchover"},
		{"kv |", "get put del list watch"},
		{"kv get |", "app/a app/b other"},
		{"kv get app/|", "app/a app/b"},
		{"kv get app/a |", ""},
		{"kv put app/a |", ""},
		{"--json kv list a|", "app/a app/b"},
		{"switchover --to |", "1:primary 2:replica 3:down"},
		{"shard transfer 7 0 |", "1:primary 2:replica 3:down"},
		{"status -o |", "json"},
		{"status --output=|", "json"},
		{"completion |", "bash zsh fish"},
		{"serve --api-tls |", "on off"},
		{"help log |", "cat verify tail stat repair backup migrate"},
		{"kv get --api http://" + nowhere(t) + " |", ""},
	} {
		line := strings.TrimSuffix(test.line, "|")
		at := strings.LastIndexByte(line, ' ') + 1
		args := append([]string{"__complete"}, strings.Fields(line[:at])...)
		code, stdout, _ := c.run("", append(args, line[at:])...)
		lines := strings.Split(strings.TrimSpace(stdout), "\n")
		got := lines[:len(lines)-1] // the last line is an instruction for the shell
		for i := range got {
			name, about, _ := strings.Cut(got[i], "\t")
			if got[i] = name; strings.Contains(test.want, ":") {
				got[i] += ":" + about
			}
		}
		if code != 0 || strings.Join(got, " ") != test.want {
			t.Errorf("%s: exit %d: %q, want %q", test.line, code, got, test.want)
		}
	}
	for _, shell := range []string{"bash", "zsh", "fish"} {
		if code, stdout, stderr := c.run("", "completion", shell); code != 0 || !strings.Contains(stdout, "__complete") {
			t.Errorf("%s: exit %d: %s", shell, code, stderr)
		}
	}
}

// nowhere returns an address where nothing listens.
func nowhere(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	return l.Addr().String()
}
