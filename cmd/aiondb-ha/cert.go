package main

import (
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/aiondb/aiondb-ha/internal/credentials"
	"github.com/aiondb/aiondb-ha/internal/credentials/pki"
	"github.com/aiondb/aiondb-ha/internal/durable"
	"github.com/aiondb/aiondb-ha/internal/transport"
	"github.com/aiondb/aiondb-ha/protocol"
)

const (
	defaultCADays   = 3650
	defaultNodeDays = 365
	maxCertDays     = 36500

	caName = "ca" // ca.pem, ca-key.pem
)

func (a *app) certCommand() *cobra.Command {
	return a.group("cert", "create TLS certificates for the nodes",
		a.data(&cobra.Command{
			Use: "ca DIR", Short: "create the CA that signs the certificates of one cluster",
			Long: "The command writes ca.pem, which every node needs (AIONDB_HA_TLS_CA), and ca-key.pem, which no node\n" +
				"needs: keep it elsewhere.",
			Example: "aiondb-ha cert ca pki",
		}, setupCertCA),
		a.data(&cobra.Command{
			Use: "node ID DIR", Short: "create the certificate of a node, signed by the CA in DIR",
			Long: "The command writes node-ID.pem and node-ID-key.pem (AIONDB_HA_TLS_CERT, AIONDB_HA_TLS_KEY). A\n" +
				"certificate is valid for one node only. Nodes reload the files when they change.",
			Example: "aiondb-ha cert node 1 pki\naiondb-ha cert node 1 pki --replace",
		}, setupCertNode),
	)
}

func daysFlag(flags *pflag.FlagSet, byDefault int) *int {
	return flags.Int("days", byDefault, "how many `DAYS` the certificate is valid")
}

func checkDays(days int) (time.Duration, error) {
	if days < 1 || days > maxCertDays {
		return 0, misused("--days %d: want 1 to %d", days, maxCertDays)
	}
	return time.Duration(days) * 24 * time.Hour, nil
}

func setupCertCA(flags *pflag.FlagSet) runner {
	days := daysFlag(flags, defaultCADays)
	return func(a *app, in *input) error {
		valid, err := checkDays(*days)
		if err != nil {
			return err
		}
		// Each CA gets a different name, so that people can distinguish them.
		var suffix [4]byte
		_, _ = rand.Read(suffix[:]) // it never returns an error
		pair, err := pki.NewCA("aiondb-ha CA "+hex.EncodeToString(suffix[:]), valid)
		if err != nil {
			return err
		}
		dir := in.args[0]
		if err := a.asOwnerOfFile(dir, func() error { return os.MkdirAll(dir, 0o700) }); err != nil {
			return err
		}
		return a.writePair(in, dir, caName, pair, false)
	}
}

func setupCertNode(flags *pflag.FlagSet) runner {
	days := daysFlag(flags, defaultNodeDays)
	replace := flags.Bool("replace", false, "replace existing files")
	return func(a *app, in *input) error {
		valid, err := checkDays(*days)
		if err != nil {
			return err
		}
		id, err := protocol.ParseNodeID(in.args[0])
		if err != nil {
			return misused("%v", err)
		}
		dir := in.args[1]
		if err := checkLinksIn(dir); err != nil {
			return err
		}
		var ca pki.Pair
		if ca.Cert, err = credentials.ReadPEM(filepath.Join(dir, caName+".pem")); err != nil {
			return fmt.Errorf("no CA in %s (%w): make one with `aiondb-ha cert ca`", dir, err)
		}
		if ca.Key, err = credentials.ReadPEM(filepath.Join(dir, caName+"-key.pem")); err != nil {
			return fmt.Errorf("no key of the CA in %s (%w): put it there while you create certificates", dir, err)
		}
		pair, err := pki.NewNode(ca, id, transport.NodeURI(id), valid)
		if err != nil {
			return err
		}
		return a.writePair(in, dir, "node-"+id.String(), pair, *replace)
	}
}

// writePair writes a certificate and its key, and prints their paths.
func (a *app) writePair(in *input, dir, name string, pair pki.Pair, replace bool) error {
	cert, key := filepath.Join(dir, name+".pem"), filepath.Join(dir, name+"-key.pem")
	if !replace {
		for _, path := range []string{cert, key} {
			if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
				return fmt.Errorf("%s already exists: choose another directory, or give --replace for a node", path)
			}
		}
	}
	if err := a.asOwnerOfFile(key, func() error { return writeFile(key, pair.Key, 0o600) }); err != nil {
		return err
	}
	if err := a.asOwnerOfFile(cert, func() error { return writeFile(cert, pair.Cert, 0o644) }); err != nil {
		return err
	}
	return a.result(in, map[string]string{"certificate": cert, "key": key}, "%s\n%s", cert, key)
}

// writeFile atomically replaces a file.
func writeFile(path string, content []byte, mode fs.FileMode) (err error) {
	f, err := os.CreateTemp(filepath.Dir(path), filepath.Base(path)+".*.tmp") // mode 0600
	if err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, os.Remove(f.Name()))
		}
	}()
	_, err = f.Write(content)
	if err = errors.Join(err, f.Chmod(mode), f.Sync(), f.Close()); err != nil {
		return err
	}
	return durable.Rename(f.Name(), path)
}
