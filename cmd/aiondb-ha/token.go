package main

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"runtime"
	"runtime/debug"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/settings"
)

// tokenLen is the number of random bytes in a new cluster secret.
const tokenLen = 32

func (a *app) tokenCommand() *cobra.Command {
	return a.command(&cobra.Command{
		Use: "token", Short: "create a cluster secret, or derive an API token from it",
		Long: "The secret has 43 letters, digits, - and _, from 32 random bytes. All nodes need the same one. Whoever has\n" +
			"it can control the cluster.\n" +
			"\n" +
			"With one of the flags --api, --api-read and --api-ca, the command derives what a client of the API\n" +
			"needs from the secret in AIONDB_HA_AUTH_TOKEN or AIONDB_HA_AUTH_TOKEN_FILE, or else from that of this\n" +
			"machine's service. The secret cannot be computed from it.",
		Example: "aiondb-ha token -o secret\nexport AIONDB_HA_AUTH_TOKEN_FILE=secret\n" +
			"aiondb-ha token --name alice -o alice-token\n" +
			"aiondb-ha token --api-read -o grafana-token\naiondb-ha token --api-ca -o aiondb-ha-ca.pem",
	}, setupToken)
}

func (a *app) otherCommands() []*cobra.Command {
	return []*cobra.Command{
		a.completionCommand(),
		a.data(&cobra.Command{Use: "version", Short: "print the version"}, simple(runVersion)),
	}
}

func setupToken(flags *pflag.FlagSet) runner {
	out := flags.StringP("output", "o", "", "write to a new `FILE` that only you can read")
	admin := flags.Bool("api", false, "an API token that may do everything")
	read := flags.Bool("api-read", false, "an API token that may only read")
	name := flags.String("name", "", "begin a new API token with a `NAME`, which the event log shows for its requests")
	ca := flags.Bool("api-ca", false, "the CA certificate by which clients can trust the nodes' APIs and databases")
	config := flags.String("config", "", "derive from the secret of this config `FILE`")
	asJSON := flags.Bool("json", false, "print JSON") // -o names a file here
	return func(a *app, in *input) error {
		in.json = *asJSON
		a, err := a.withConfig(*config)
		if err != nil {
			return err
		}
		if *out = a.path(*out); *out == "-" {
			*out = ""
		}
		if *name != "" && (!credentials.ValidTokenName(*name) || *admin || *read || *ca) {
			return misused("--name %s: want up to %d letters, digits, - and _, and no flag for a derived token", *name,
				credentials.MaxTokenNameLen)
		}
		if *admin || *read || *ca {
			return a.deriveToken(in, *admin, *read, *ca, *out)
		}
		raw := make([]byte, tokenLen)
		rand.Read(raw) // it never returns an error
		token := base64.RawURLEncoding.EncodeToString(raw) + "\n"
		if *name != "" {
			token = *name + "." + token
		}
		return a.handOut(in, token, *out)
	}
}

// deriveToken writes an API token or certificate that is derived from the cluster secret.
func (a *app) deriveToken(in *input, admin, read, ca bool, out string) error {
	if admin && (read || ca) || read && ca {
		return misused("give only one of --api, --api-read and --api-ca")
	}
	if a.variable(authTokenEnv)+a.variable(authTokenEnv+fileSuffix) == "" {
		if environ := a.machineEnviron(); environ != nil {
			a = a.withEnviron(environ)
		}
	}
	secrets := settings.ClusterSecrets(a.environ)
	if len(secrets) == 0 {
		if _, _, cause := settings.Peers(a.environ); cause != nil {
			return fmt.Errorf("no cluster secret: %w", cause)
		}
		return fmt.Errorf("no cluster secret: set %s to a file that you can read, but not every user",
			authTokenEnv+fileSuffix)
	}
	var text string
	if ca {
		for _, secret := range secrets { // during a rotation, clients must trust all of them
			authority, err := credentials.NewAuthority(secret.Bytes())
			if err != nil {
				return err
			}
			text += string(authority.PEM())
		}
	} else {
		token, readToken := credentials.DeriveTokens(secrets[0].Bytes())
		if read {
			token = readToken
		}
		text = string(token.Bytes()) + "\n"
	}
	return a.handOut(in, text, out)
}

// handOut writes a credential to a new file, or prints it if out is "".
func (a *app) handOut(in *input, text, out string) error {
	if out == "" {
		text = strings.TrimSuffix(text, "\n")
		return a.result(in, map[string]string{"value": text}, "%s", text)
	}
	if err := a.asOwnerOfFile(out, func() error { return writeSecret(out, text) }); err != nil || !in.json {
		return err
	}
	return a.object(map[string]string{"file": out})
}

// writeSecret creates a file. It does not replace an existing file, which could be the
// only copy of a secret.
func writeSecret(path, token string) (err error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s already exists: remove it first if no node uses it", path)
	}
	if err != nil {
		return fmt.Errorf("writing the secret: %w", err)
	}
	defer func() {
		if err != nil {
			err = fmt.Errorf("writing the secret: %w", errors.Join(err, os.Remove(path)))
		}
	}()
	_, err = f.WriteString(token)
	return errors.Join(err, f.Sync(), f.Close())
}

// buildVersion describes this program.
type buildVersion struct {
	Version  string `json:"version"`
	Revision string `json:"revision"` // of the source code; "" if unknown
	Modified bool   `json:"modified"` // the source code had uncommitted changes
	Go       string `json:"go"`
	Platform string `json:"platform"`
}

func readVersion() buildVersion {
	v := buildVersion{Version: version, Go: runtime.Version(), Platform: runtime.GOOS + "/" + runtime.GOARCH}
	info, ok := debug.ReadBuildInfo()
	if !ok {
		return v
	}
	if parts := strings.Split(info.Main.Version, "-"); len(parts) == 3 {
		v.Revision = parts[2] // after go install ...@COMMIT, only the pseudo-version names the commit
	}
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			v.Revision = s.Value
		case "vcs.modified":
			v.Modified = s.Value == "true"
		}
	}
	return v
}

func runVersion(a *app, in *input) error {
	v := readVersion()
	if in.json {
		return a.object(v)
	}
	revision := v.Revision
	if len(revision) > 12 {
		revision = revision[:12]
	}
	if revision != "" {
		revision += ", "
	}
	_, err := fmt.Fprintf(a.stdout, "aiondb-ha %s (%s%s, %s)\n", v.Version, revision, v.Go, v.Platform)
	return err
}
