package conf

import (
	"bytes"
	"crypto/ed25519"
	"crypto/tls"
	"errors"
	"os"
	"testing"

	"github.com/aiondb/aiondb-ha/postgres/internal/process"
)

func TestOnlyOwnCertificateIsRenewed(t *testing.T) {
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	const missing, link = "", "a link"
	for _, c := range []struct {
		certificate, key string
		renewed          bool
	}{
		{renewable, renewable, true}, {missing, missing, true}, {renewable, missing, true},
		{"own", "own", false}, {renewable, "own", false}, {"own", renewable, false}, {missing, "own", false},
		{link, renewable, false},
	} {
		a := &Access{Server: &process.Server{Home: &process.Home{Dir: t.TempDir()}},
			Certificate: func() *tls.Certificate { return &tls.Certificate{Certificate: [][]byte{{1}}, PrivateKey: key} }}
		err := os.Mkdir(a.Server.Data(), 0o700)
		before := map[string]string{CertificateFile: c.certificate, keyFile: c.key}
		for name, text := range before {
			if text == link {
				err, before[name] = errors.Join(err, os.Symlink("not-mounted", a.Server.DataPath(name))), missing
			} else if text != missing {
				err = errors.Join(err, os.WriteFile(a.Server.DataPath(name), []byte(text), 0o600))
			}
		}
		if changed, failed := a.renewCertificate(); changed != c.renewed || errors.Join(err, failed) != nil {
			t.Errorf("%+v: changed %v, %v, %v", c, changed, err, failed)
		}
		for name, text := range before {
			has, _ := os.ReadFile(a.Server.DataPath(name))
			if c.renewed != bytes.Contains(has, []byte("-----BEGIN")) || !c.renewed && string(has) != text {
				t.Errorf("%+v: %s is %q", c, name, has)
			}
		}
		if changed, err := a.renewCertificate(); changed || err != nil {
			t.Errorf("%+v: the second look has changed a file, %v", c, err)
		}
	}
}
