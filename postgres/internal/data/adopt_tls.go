package data

import (
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/aiondb/aiondb-ha/postgres/internal/conf"
	"github.com/aiondb/aiondb-ha/postgres/internal/files"
	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

const (
	certificateSetting, keySetting = "ssl_cert_file", "ssl_key_file"
	// debianKey is the self-signed key of Debian's stock server. Only the group ssl-cert can read it.
	debianKey = "ssl-cert-snakeoil.key"
)

var switchedOn = regexp.MustCompile(`(?i)^` + conf.IsTrue)

// outsideTLS returns the files for TLS that have full paths, by their settings. A replica gets those settings with its
// copy of the data, and does not start unless it can read the files.
func (a Adoption) outsideTLS() map[string]string {
	paths := map[string]string{}
	for _, name := range []string{certificateSetting, keySetting, "ssl_ca_file", "ssl_crl_file", "ssl_dh_params_file"} {
		if path := a.setting(name); filepath.IsAbs(path) && switchedOn.MatchString(a.setting("ssl")) {
			paths[name] = path
		}
	}
	return paths
}

// dropCertificate makes the server use a certificate of its node.
func (a *Adoption) dropCertificate() {
	a.droppedKey = a.setting(keySetting)
	a.unset(certificateSetting + "|" + keySetting)
}

// lossesOfTLS is the part of Losses about TLS.
func (a Adoption) lossesOfTLS() (losses []string) {
	if a.droppedKey != "" {
		losses = append(losses, "a certificate of the cluster replaces the one with the key "+a.droppedKey)
	}
	for _, path := range slices.Sorted(maps.Values(a.outsideTLS())) {
		losses = append(losses, "no replica starts, and so no commit succeeds, unless its user can read "+path+
			": put that file on each machine")
	}
	return losses
}

// bringTLS replaces a certificate that this machine lacks. For a new owner, it copies the other files into the data.
func (a *Adoption) bringTLS(ctx context.Context, former *process.Home, newOwner bool) (changes []string, _ error) {
	texts := map[string][]byte{}
	for name, path := range a.outsideTLS() {
		read := former.Programs().Command(ctx, "cat", path) // root must not read what only the settings name
		read.Path = "/bin/cat"
		text, err := read.Output()
		if texts[name] = text; err != nil && (name != keySetting && name != certificateSetting || ctx.Err() != nil) {
			return nil, fmt.Errorf("%s: %w: put that file on each machine", name, process.CommandError(nil, err))
		} else if err != nil && a.droppedKey == "" {
			a.dropCertificate()
		}
	}
	for name, path := range a.outsideTLS() {
		if newOwner {
			a.unset(name)
			a.files[name+".pem"] = string(texts[name])
			a.files[conf.MainFile] += fmt.Sprintf("%s = '%[1]s.pem'\n", name)
			changes = append(changes, fmt.Sprintf("%s is copied to %s.pem in the data: renew it there", path, name))
		}
	}
	slices.Sort(changes)
	return changes, nil
}

// provideCertificate writes a certificate for a server whose own was dropped.
func provideCertificate(ctx context.Context, home *process.Home, dir string) error {
	text, err := conf.ReadSettings(dir, func(string) {})
	if err == nil && switchedOn.MatchString(conf.Setting(text, "ssl")) &&
		conf.Setting(text, certificateSetting)+conf.Setting(text, keySetting) == "" &&
		!files.Exists(filepath.Join(dir, conf.CertificateFile)) {
		_, err = conf.EnableTLS(ctx, home, dir)
	}
	return err
}
