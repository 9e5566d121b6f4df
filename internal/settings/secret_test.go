package settings

import (
	"bytes"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"

	ha "github.com/aiondb/aiondb-ha"
	"github.com/aiondb/aiondb-ha/internal/lab/freeport"
	"github.com/aiondb/aiondb-ha/internal/lab/resave"
	"github.com/aiondb/aiondb-ha/jsonlstore"
	"github.com/aiondb/aiondb-ha/protocol"
)

//test:long
func TestOrdinaryFormsOfCredentials(t *testing.T) {
	r, secret, tokens := rand.New(rand.NewPCG(1, 0)), file(t, ""), file(t, "")
	cert, key := apiPair(t)
	certText, _ := os.ReadFile(cert)
	keyText, _ := os.ReadFile(key)
	for round := range 300 {
		line := resave.Pick(r, "", "export AIONDB_HA_AUTH_TOKEN=") + resave.Quote(r, secretA) + resave.Pick(r, "", " # prod")
		write(t, secret, resave.File(r, line, "# the secret", "#"+secretB, "// old"))
		list := resave.Quote(r, tokenA) + resave.Pick(r, "\n", ", ", " # ann\n") + tokenB
		write(t, tokens, resave.File(r, list, "#"+tokenC, "# "+tokenC, tokenA))
		write(t, cert, resave.File(r, string(certText)))
		write(t, key, resave.File(r, string(keyText)))
		c := mustLoad(t, environment("API_TLS_CERT", cert, "API_TLS_KEY", key), "--auth-token-file", secret,
			"--api-token-file", tokens).Node.Credentials
		want := []protocol.Secret{protocol.NewSecret(tokenA), protocol.NewSecret(tokenB)}
		if string(c.Secret.Bytes()) != secretA || !slices.EqualFunc(c.API.Admin, want, protocol.Secret.Equal) {
			t.Fatalf("round %d: secret %q, %d tokens", round, c.Secret.Bytes(), len(c.API.Admin))
		}
	}
}

func TestGeneratedSecretsKeepEveryByte(t *testing.T) {
	secrets := []string{secretA + secretB + "\nAA==", "//" + secretA, "a long phrase of words, with a#sign in it"}
	for random := rand.NewChaCha8([32]byte{}); len(secrets) < 500; {
		raw := make([]byte, 40)
		random.Read(raw)
		secrets = append(secrets, string(bytes.TrimSpace(raw)))
	}
	path := file(t, "")
	for _, want := range secrets {
		write(t, path, []byte(want))
		if got := mustLoad(t, environment(), "--auth-token-file", path).Node.Credentials.Secret; string(got.Bytes()) != want {
			t.Errorf("%q is read as %q", want, got.Bytes())
		}
	}
}

func TestLastTokenCommentedOut(t *testing.T) {
	path := file(t, tokenA)
	s := mustLoad(t, environment(), "--api-token-file", path)
	write(t, path, []byte("#"+tokenA))
	if c, err := s.Node.Reload(); err != nil || c.API.Unusable != nil || len(c.API.Admin) > 0 || !c.API.Required {
		t.Errorf("%+v, %v", c.API, err)
	}
}

// start opens and closes the files of a node with these settings.
func start(t *testing.T, s Settings) {
	t.Helper()
	prepared, err := ha.Prepare(t.Context(), s.Node)
	if err != nil {
		t.Fatal(err)
	}
	prepared.Close()
}

func TestVerbatimSecretsSurviveTheUpgrade(t *testing.T) {
	for text, refusal := range map[string]string{
		"\ufeff" + secretA: "", `"` + secretA + `"`: "", "# prod\r\n" + secretA: "",
		"# paste the cluster secret here, on one line": "line 1: there is only a comment",
		"${AIONDB_HA_CLUSTER_SECRET_PRODUCTION}":       "it is a placeholder",
		"$AIONDB_HA_CLUSTER_SECRET_PRODUCTION":         "it is a placeholder",
		"{{ vault_aiondb_ha_cluster_secret }}":         "it is a placeholder",
		"<paste the secret of the cluster here>":       "it is a placeholder",
		secretA + "\n" + secretB:                       "line 2: a second line",
	} {
		path := file(t, text+"\n")
		node := func(dir string) []string {
			return environment("NODE_ID", "1", "CLUSTER_NODES", freeAddress(t), "DATA_DIR", dir, "AUTH_TOKEN", "",
				"AUTH_TOKEN_FILE", path)
		}
		old, fresh := t.TempDir(), t.TempDir()
		store, err := jsonlstore.Open(old + "/ha/node-1")
		if err != nil {
			t.Fatal(err)
		}
		store.Close()
		for range 2 {
			upgraded := mustLoad(t, node(old))
			a := upgraded.Node.Credentials
			if string(a.Secret.Bytes()) != text || len(upgraded.Warnings) != 1 {
				t.Fatalf("%q: an upgraded node sends %q, warnings %q", text, a.Secret.Bytes(), upgraded.Warnings)
			}
			start(t, upgraded)
			added, err := load(t, node(fresh))
			if refusal != "" {
				if err == nil || !strings.Contains(err.Error(), path+": "+refusal) {
					t.Errorf("%q: %v", text, err)
				}
				continue
			}
			b := added.Node.Credentials
			if string(b.Secret.Bytes()) != secretA || !slices.ContainsFunc(a.OtherSecrets, b.Secret.Equal) ||
				!slices.ContainsFunc(b.OtherSecrets, a.Secret.Equal) {
				t.Fatalf("%q: a new node sends %q, or the two reject each other: %v", text, b.Secret.Bytes(), err)
			}
			start(t, added)
		}
		write(t, path, []byte("\ufeff"+secretB))
		if s := mustLoad(t, node(old)); string(s.Node.Credentials.Secret.Bytes()) != secretB || len(s.Warnings) > 0 {
			t.Errorf("%q: after a rotation, warnings %q", text, s.Warnings)
		}
	}
}

func freeAddress(t *testing.T) string { return freeport.Addr(t) }
