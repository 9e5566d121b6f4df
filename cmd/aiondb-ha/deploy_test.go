package main

import (
	"errors"
	"flag"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/aiondb/aiondb-ha/internal/settings"
)

func deployed(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../deploy/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// The scripts of the package run with stand-ins for all programs, so they change nothing on this machine.
func TestPackageScripts(t *testing.T) {
	const stop = "systemctl disable --now --quiet "
	for _, c := range []struct {
		script, action, active string
		booted                 bool
		want, not              []string
	}{
		{"prerm", "remove", "", true, []string{stop + "aiondb-ha-proxy\n" + stop + "aiondb-ha\n"}, nil},
		{"prerm", "remove", "", false, []string{"disable --quiet aiondb-ha-proxy\n"}, []string{"--now"}},
		{"prerm", "upgrade", "", true, nil, []string{"systemctl"}},
		{"postinst", "configure", "aiondb-ha", true, []string{": systemctl restart aiondb-ha\n"}, []string{"old proxy"}},
		{"postinst", "configure", "aiondb-ha-proxy", true, []string{": systemctl restart aiondb-ha-proxy\n"},
			[]string{"\nsystemctl restart", "restart aiondb-ha\n"}},
	} {
		dir := t.TempDir()
		const standIns = `getent() { :; }; chown() { :; }; chmod() { :; }
			systemctl() { echo systemctl "$@"; [ "$1" != is-active ] || [ "$3" = "$ACTIVE" ]; }
`
		systemd := dir
		if !c.booted {
			systemd = filepath.Join(dir, "missing")
		}
		script := strings.NewReplacer("/run/systemd/system", `"$SYSTEMD"`, " /etc/", " ./etc/", " /var/", " ./var/").
			Replace(deployed(t, "debian/"+c.script))
		sh := exec.Command("/bin/sh", "-c", standIns+script, c.script, c.action)
		sh.Dir, sh.Env = dir, []string{"PATH=" + dir, "SYSTEMD=" + systemd, "ACTIVE=" + c.active}
		out, err := sh.CombinedOutput()
		has := func(text string) bool { return strings.Contains(string(out), text) }
		if err != nil || slices.ContainsFunc(c.not, has) || len(slices.DeleteFunc(c.want, has)) > 0 {
			t.Errorf("%s %s, with %q active: %v\n%s", c.script, c.action, c.active, err, out)
		}
	}
}

// manifest has the fields of a Service, a StatefulSet or a Deployment that TestManifests reads.
type manifest struct {
	Kind     string
	Metadata struct{ Name string }
	Spec     struct {
		Selector map[string]any
		Sick     string                `yaml:"unhealthyPodEvictionPolicy"`
		Update   struct{ Type string } `yaml:"updateStrategy"`
		Template struct {
			Metadata struct{ Labels map[string]any }
			Spec     struct {
				ServiceLinks   *bool          `yaml:"enableServiceLinks"`
				Security       map[string]any `yaml:"securityContext"`
				InitContainers []container    `yaml:"initContainers"`
				Containers     []container
			}
		}
	}
}

type container struct {
	Image     string
	Args      []string
	Lifecycle map[string]any
	Readiness struct {
		Get struct{ Path string } `yaml:"httpGet"`
	} `yaml:"readinessProbe"`
	Env      []struct{ Name, Value string }
	Security struct {
		Escalation   *bool `yaml:"allowPrivilegeEscalation"`
		Capabilities struct{ Drop []string }
	} `yaml:"securityContext"`
}

// The manifests have only settings and flags that exist, and what Pod Security "restricted" demands.
func TestManifests(t *testing.T) {
	var all []manifest
	text := deployed(t, "kubernetes/aiondb-ha.yml") + "---\n" + deployed(t, "kubernetes/application.yml")
	for d := yaml.NewDecoder(strings.NewReader(text)); ; {
		var m manifest
		if err := d.Decode(&m); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		all = append(all, m)
	}
	leads := map[string]string{}
	for _, m := range all {
		pod := m.Spec.Template.Spec
		if checkDisruptions(t, m); len(pod.Containers) == 0 {
			continue
		}
		if pod.ServiceLinks == nil || *pod.ServiceLinks || pod.Security["runAsNonRoot"] != true ||
			pod.Security["seccompProfile"] == nil {
			t.Errorf("%s has service links, or is not restricted", m.Metadata.Name)
		}
		for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
			checkContainer(t, c)
		}
		for _, service := range all {
			if service.Kind == "Service" && maps.Equal(service.Spec.Selector, m.Spec.Template.Metadata.Labels) {
				leads[service.Metadata.Name] += m.Metadata.Name
			}
		}
	}
	want := map[string]string{"aiondb-ha": "aiondb-ha", "aiondb-ha-primary": "aiondb-ha-proxy"}
	if !maps.Equal(leads, want) {
		t.Errorf("the Services lead to %v", leads)
	}
}

func checkDisruptions(t *testing.T, m manifest) {
	t.Helper()
	switch c := m.Spec.Template.Spec.Containers; {
	case m.Kind == "PodDisruptionBudget" && m.Spec.Sick != "AlwaysAllow":
		t.Errorf("a sick pod of %s can block a drain", m.Metadata.Name)
	case m.Kind == "StatefulSet" && (m.Spec.Update.Type != "OnDelete" || c[0].Readiness.Get.Path != "/in-sync"):
		t.Error("an update or an eviction can take a pod that commits need")
	case m.Kind == "Deployment" && c[0].Readiness.Get.Path != "" && c[0].Lifecycle["preStop"] == nil:
		t.Errorf("%s stops before it has left its Service", m.Metadata.Name)
	}
}

func checkContainer(t *testing.T, c container) {
	t.Helper()
	if s := c.Security; s.Escalation == nil || *s.Escalation || !slices.Contains(s.Capabilities.Drop, "ALL") {
		t.Errorf("the container of %s is not restricted", c.Image)
	}
	if len(c.Args) > 0 {
		if err := (&app{}).proxyCommand().ParseFlags(c.Args[1:]); c.Args[0] != "proxy" || err != nil {
			t.Errorf("%q: %v", c.Args, err)
		}
		return
	} else if !strings.HasPrefix(c.Image, "aiondb-ha") {
		return
	}
	for _, engine := range []string{"postgres", "aiondb"} {
		var environ []string
		image := deployed(t, "container/Containerfile."+engine)
		for _, found := range regexp.MustCompile(`(?m)^ENV (AIONDB_HA_\S+)$`).FindAllStringSubmatch(image, -1) {
			environ = append(environ, strings.ReplaceAll(found[1], "$POSTGRES", "15"))
		}
		secrets := t.TempDir()
		for _, name := range []string{"secret", "api-token"} {
			value := []byte(name + "-4f1c9a7be2d08356c1f7a9e3b5d2048671")
			if err := os.WriteFile(filepath.Join(secrets, name), value, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		expand := strings.NewReplacer("$(DOMAIN)", "aiondb-ha.default.svc.cluster.local", "/secrets", secrets)
		for _, v := range c.Env {
			if v.Name == "AIONDB_HA_NODE_ID" {
				v.Value = "1" // the index of the pod
			}
			environ = append(environ, v.Name+"="+expand.Replace(v.Value))
		}
		s, err := settings.Load(settings.Register(flag.NewFlagSet("", flag.ContinueOnError)), environ)
		if err != nil || len(s.Warnings) > 0 || string(s.Engine) != engine || s.PGForwardLog != (engine == "postgres") {
			t.Errorf("with %s, the engine is %s: %v, %q", engine, s.Engine, err, s.Warnings)
		}
	}
}
