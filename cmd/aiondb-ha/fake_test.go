package main

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/httpapi"
	"github.com/aiondb/aiondb-ha/internal/httpapi/peer"
	"github.com/aiondb/aiondb-ha/internal/lab/fakenode"
)

const testSecret = "0123456789abcdef0123456789abcdef"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// handler returns the API of a node that accepts the tokens.
func handler(f *fakenode.Node, tokens credentials.Tokens) http.Handler {
	access := httpapi.NewAccess([][]byte{[]byte(testSecret)}, tokens)
	return fakenode.AsOwner(httpapi.New(f, httpapi.NewAuth(access, nil), nil))
}

// cli runs command lines against a fake node.
type cli struct {
	t   *testing.T
	url string
}

func newCLI(t *testing.T, f *fakenode.Node) *cli { return newCLIWithTokens(t, f, credentials.Tokens{}) }

func newCLIWithTokens(t *testing.T, f *fakenode.Node, tokens credentials.Tokens) *cli {
	server := httptest.NewServer(handler(f, tokens))
	t.Cleanup(server.Close)
	return &cli{t, server.URL}
}

// asOwner adds the token of startNode to a command line, on a system where the node cannot recognize its owner.
func asOwner(t *testing.T, args ...string) []string {
	if peer.Supported {
		return args
	}
	admin, _ := credentials.DeriveTokens([]byte(testSecret))
	return append(args, "--api-token-file", privateFile(t, string(admin.Bytes())))
}

// run runs one command line and returns its exit code and output.
func (c *cli) run(stdin string, args ...string) (code int, stdout, stderr string) {
	c.t.Helper()
	var out, errs bytes.Buffer
	a := &app{
		ctx: c.t.Context(), stdin: strings.NewReader(stdin), stdout: &out, stderr: &errs,
		environ: []string{apiEnv + "=" + c.url},
	}
	code = a.run(args)
	return code, out.String(), errs.String()
}

// parses checks a command line without running it.
func parses(args []string) error {
	c, rest, err := (&app{}).root().Find(joinBooleans(args))
	if err == nil {
		err = c.ParseFlags(rest)
	}
	if err == nil {
		err = c.ValidateArgs(c.Flags().Args())
	}
	return err
}
