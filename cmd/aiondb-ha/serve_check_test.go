package main

import (
	"bytes"
	"strings"
	"testing"
)

func TestCheckRefusesWhatCannotWork(t *testing.T) {
	const two, secret = "CLUSTER_NODES=10.0.0.1:7600,10.0.0.2:7600,", "0123456789abcdef0123456789abcdef"
	for _, c := range []struct {
		variable string
		code     int
		says     string
	}{
		{two + "db-3.example.:7600", 0, ""},
		{two + "[fe80::1%eth0]:7600", 0, ""},
		{two + "10.0.0.300:7600", 1, `"10.0.0.300" is neither`},
		{two + "10.0.0.3/24:7600", 1, `"10.0.0.3/24" is neither`},
		{two + "127.0.0.1:7600", 0, "is on loopback"},
		{"DATA_ADDR=10.0.0.1:7600", 1, "data_addr: 10.0.0.1:7600 is the HA address"},
		{"DATA_ADDR=0.0.0.0:7700", 1, "the API listens"},
		{"DATA_DIR={{ data_dir }}", 1, "has a placeholder"},
		{"AUTH_TOKEN=auth_token: " + secret, 0, "begins with the name of its setting"},
		{"DATA_ADVERTISE_ADDR=db1.example:17801", 0, ""},
		{"DATA_ADVERTISE_ADDR=0.0.0.0:17801", 1, "AIONDB_HA_DATA_ADVERTISE_ADDR: others cannot dial"},
		{"DATA_ADVERTISE_ADDR=db1", 1, "AIONDB_HA_DATA_ADVERTISE_ADDR"},
	} {
		var out, errs bytes.Buffer
		a := &app{ctx: t.Context(), stdin: strings.NewReader(""), stdout: &out, stderr: &errs}
		for _, v := range []string{"NODE_ID=1", two + "10.0.0.3:7600", "AUTH_TOKEN=" + secret, "DATA_DIR=" + t.TempDir(),
			c.variable} {
			a.environ = append(a.environ, "AIONDB_HA_"+v)
		}
		if code := a.run([]string{"serve", "--check"}); code != c.code || !strings.Contains(errs.String(), c.says) ||
			c.says == "" && errs.Len() > 0 {
			t.Errorf("%s: exit %d: %s", c.variable, code, &errs)
		}
	}
}
