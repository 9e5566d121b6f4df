package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFilesOfTheProxyUnderSystemd(t *testing.T) {
	a, renewed := &app{environ: []string{"CREDENTIALS_DIRECTORY=/c", "STATE_DIRECTORY=/s:/t", "HOME=/h"}}, t.TempDir()
	one, other := a.membersFile(proxyFlags{listen: ":1"}), a.membersFile(proxyFlags{listen: ":2"})
	if filepath.Dir(one) != "/s" || one == other {
		t.Errorf("two proxies keep their members in %s and %s", one, other)
	}
	if err := os.WriteFile(renewed+"/ca.pem", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	got := a.renewedPaths(renewed).Replace("sslkey=/c/key sslrootcert=/c/ca.pem")
	if got != "sslkey=/c/key sslrootcert="+renewed+"/ca.pem" {
		t.Errorf("after a reload, the servers are reached with %s", got)
	}
	for _, part := range []string{"\nStateDirectory=", "\nExecReload=", " --renewed-credentials "} {
		if !strings.Contains(deployed(t, "systemd/aiondb-ha-proxy.service"), part) {
			t.Errorf("the unit lacks %q", part)
		}
	}
}
