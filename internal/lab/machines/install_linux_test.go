package machines

import (
	"encoding/json"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/aiondb/aiondb-ha/api"
	"github.com/aiondb/aiondb-ha/internal/credentials"
)

var (
	copyCommand  = regexp.MustCompile(`^scp (\S+) 10\.0\.0\.(\d):\n$`)
	namedPrimary = regexp.MustCompile(`Its primary is node \d at 10\.0\.0\.(\d):`)
)

// follow runs commands of the manual on a machine, and returns what the last one has printed.
func (s *site) follow(n int, commands []string) (output string) {
	s.Helper()
	for _, command := range commands {
		if found := copyCommand.FindStringSubmatch(command); found != nil {
			to, _ := strconv.Atoi(found[2])
			s.copy(n, found[1], to)
			continue
		}
		output = s.run(n, strings.ReplaceAll(command, "_amd64.deb", "_"+runtime.GOARCH+".deb"))
		// psql goes on after an error.
		if strings.Contains(output, "ERROR:") || strings.Contains(output, "aiondb-ha: warning") {
			s.Fatalf("%s%s", command, output)
		}
	}
	return output
}

// commandsOf returns the commands of a step of docs/start/install.md.
func (s *site) commandsOf(where string) []string {
	steps := readSteps(s.T)
	return steps[slices.IndexFunc(steps, func(s step) bool { return s.where == where })].commands
}

// status returns the status of a machine's node, or the zero value.
func (s *site) status(n int) (status api.Status) {
	// The last release needs the flag.
	if out, err := s.try(n, "sudo aiondb-ha status --json --config /etc/aiondb-ha/config.json"); err == nil {
		s.must(json.Unmarshal([]byte(out), &status))
	}
	return status
}

// settle waits until each node says that any node may be restarted, and returns the primary.
func (s *site) settle(nodes ...int) (primary int) {
	s.Helper()
	s.until("a cluster that can do without one node", func() bool {
		return !slices.ContainsFunc(nodes, func(n int) bool {
			status := s.status(n)
			primary = s.machineOf(status.PrimaryAddress)
			return primary == 0 || status.RestartRisk != "" || status.Quorum.Reachable != len(nodes) ||
				status.Condition == nil || !status.Condition.Serving
		})
	})
	return primary
}

func (s *site) machineOf(address string) (n int) {
	_, _ = fmt.Sscanf(address, "10.0.0.%d:", &n) // 0 for no address
	return n
}

// primaryFirst returns the nodes in an order in which the primary has to hand over at least once.
func (s *site) primaryFirst(nodes ...int) []int {
	at := slices.Index(nodes, s.settle(nodes...))
	return slices.Concat(nodes[at:], nodes[:at])
}

// wantGuard fails unless each server runs with the guard, and the machine has no compiler.
func (s *site) wantGuard(nodes ...int) {
	s.Helper()
	for _, n := range nodes {
		if database := s.status(n).Database; !strings.Contains(database, "with aiondb_guard") {
			s.Errorf("machine %d runs %q", n, database)
		}
		s.run(n, "test ! -e /usr/bin/cc")
	}
}

// warns reports whether a warning of a node has a text.
func (s *site) warns(n int, text string) bool {
	return slices.ContainsFunc(s.status(n).Warnings, func(w string) bool { return strings.Contains(w, text) })
}

func (s *site) wantNoWarning(text string, nodes ...int) {
	s.Helper()
	s.until(fmt.Sprintf("the end of the warnings with %q", text), func() bool {
		return !slices.ContainsFunc(nodes, func(n int) bool { return s.warns(n, text) })
	})
}

// wantSecretsHidden fails if another user can read a secret, or if one is in an output, a log or a command line.
func (s *site) wantSecretsHidden() {
	secret, err := os.ReadFile(s.disk(1) + "/etc/aiondb-ha/secret")
	s.must(err)
	text := strings.TrimSpace(string(secret))
	admin, read := credentials.DeriveTokens([]byte(text))
	for n := range s.machines {
		s.run(n, `sudo journalctl -o export; sudo ps axeww; sudo grep -rah '' /var/log/apt /var/log/dpkg.log
			sudo find /var/lib/aiondb-ha/ -name '*.log' -exec cat {} + || true
			test -z "$(sudo find /home/admin /etc/aiondb-ha -type f '(' -name '*.invitation' -o -name secret -o \
				-name read-token ')' -perm /007)" && test -z "$(find . -name '*.invitation' -perm /077)"`)
	}
	for _, private := range []string{text, string(admin.Bytes()), string(read.Bytes())} {
		if at := strings.Index(s.printed.String(), private); at >= 0 {
			s.Errorf("a secret follows %q", s.printed.String()[max(at-200, 0):at])
		}
	}
	s.run(application, "sudo test ! -e /etc/aiondb-ha/secret")
}

// TestInstall follows docs/start/install.md word for word. Then it does to the machines what the years do.
func TestInstall(t *testing.T) {
	s, nodes := newSite(t), []int{1, 2, 3}
	s.create(1, 2, 3, application)
	s.follow(1, s.commandsOf(onFirst))
	s.follow(2, s.commandsOf(onOthers))
	named := namedPrimary.FindStringSubmatch(s.follow(3, s.commandsOf(onOthers)))
	if named == nil {
		t.Fatal("the last set-up names no primary")
	}
	primary, _ := strconv.Atoi(named[1])
	s.follow(primary, s.commandsOf(onPrimary))
	if out := s.follow(application, s.commandsOf(onApplication)); !strings.Contains(out, "INSERT 0 1") {
		t.Fatalf("no first commit: %s", out)
	}
	for n := range s.machines {
		s.follow(n, s.commandsOf(onAny))
	}
	if out, err := s.try(application, "sudo aiondb-ha switchover"); err == nil || !strings.Contains(out, "only read") {
		t.Errorf("the proxy's token has asked for a switchover: %v: %s", err, out)
	}
	if out, err := s.try(1, "aiondb-ha status"); err == nil || !strings.Contains(out, "with sudo") {
		t.Errorf("status without sudo: %v: %s", err, out)
	}
	s.wantGuard(nodes...)
	s.wantNoWarning("", nodes...)
	l := s.startLoad()

	for n, where := range map[int]string{1: onFirst, 2: onOthers, application: onApplication} {
		s.follow(n, s.commandsOf(where)[1:2])
	}
	l.check("a repeated set-up", true)

	for _, n := range s.primaryFirst(nodes...) {
		s.reboot(n)
		s.settle(nodes...)
		l.check(fmt.Sprint("the reboot of machine ", n), true)
	}
	l.pause() // the application ends with its machine
	s.reboot(application)
	l.resume()
	l.check("the reboot of the application's machine", true)

	s.cut(1, 2, 3, application)
	s.boot(1, 2, 3, application)
	s.settle(nodes...)
	l.check("a power cut", false)

	s.updatePostgres(l, nodes)

	const later = 5
	s.create(later)
	s.copy(1, "node.invitation", later)
	s.follow(later, s.commandsOf(onOthers))
	nodes = append(nodes, later)
	s.settle(nodes...)
	l.check("a new node", true)
	s.wantSecretsHidden()

	s.purge(l, nodes)
}

// updatePostgres installs the update of Debian, with a switchover before the restart.
func (s *site) updatePostgres(l *load, nodes []int) {
	version := func() string { return s.query("SHOW server_version_num")[0] }
	before := version()
	for _, n := range nodes {
		s.run(n, `echo 'deb [trusted=yes] file:/srv/update ./' | sudo tee -a /etc/apt/sources.list
			sudo apt update; sudo apt upgrade`)
	}
	s.until("the warning about the update, which Debian must have for this test", func() bool {
		return s.warns(1, "a newer PostgreSQL is installed")
	})
	s.run(1, "sudo aiondb-ha switchover")
	s.settle(nodes...)
	l.check("a switchover after the update", true)
	s.run(1, "sudo aiondb-ha postgres restart")
	s.settle(nodes...)
	l.check("the restart of the servers", true)
	s.wantGuard(nodes...)
	s.wantNoWarning(" is installed", nodes...)
	if after := version(); after <= before {
		s.Errorf("PostgreSQL had version %s, and has %s", before, after)
	}
}

// purge removes the package from the primary's machine, then from all. The same set-up then finds all rows again.
func (s *site) purge(l *load, nodes []int) {
	const gone = `sudo apt purge aiondb-ha
		test -z "$(pgrep -u aiondb-ha; pgrep -x aiondb-ha; find /etc/systemd/system -name 'aiondb-ha*')"`
	order := s.primaryFirst(nodes...)
	s.run(order[0], gone)
	l.check("the purge of the primary's machine", true)
	l.pause()
	for _, n := range append(order[1:], application) {
		s.run(n, gone)
	}
	s.run(1, "test -e node.invitation")
	for _, n := range nodes { // the set-up waits for a primary, which needs the others
		s.run(n, "sudo apt install ./aiondb-ha_*.deb")
		if n != nodes[len(nodes)-1] {
			s.run(n, "sudo systemctl enable --now aiondb-ha")
		}
	}
	s.follow(nodes[len(nodes)-1], s.commandsOf(onOthers)[1:])
	s.follow(application, s.commandsOf(onApplication)[:2])
	s.settle(nodes...)
	l.resume()
	l.check("the purge and a new installation", true)
}

// TestUpgrade configures a cluster by hand with the package of the last release, and upgrades it under load.
func TestUpgrade(t *testing.T) {
	s, nodes := newSite(t), []int{1, 2, 3}
	s.create(1, 2, 3, application)
	for n := range s.machines {
		s.host(`cd "$%s"; mkdir %[2]s/home/admin/old; cp *.deb %[2]s/home/admin/old/`, oldEnv, s.disk(n))
	}
	for _, n := range nodes {
		s.run(n, fmt.Sprintf(`sudo apt install postgresql ./old/*.deb
			echo 0123456789abcdef0123456789abcdef | sudo install -o aiondb-ha -m 600 /dev/stdin /etc/aiondb-ha/secret
			echo '{"node_id": %d, "cluster_nodes": ["10.0.0.1:7600", "10.0.0.2:7600", "10.0.0.3:7600"], "engine": "postgres",
				"auth_token_file": "/etc/aiondb-ha/secret", "data_dir": "/var/lib/aiondb-ha",
				"api_addr": "0.0.0.0:7700", "api_require_token": true}' | sudo tee /etc/aiondb-ha/config.json
			sudo systemctl enable --now aiondb-ha`, n))
	}
	s.follow(s.settle(nodes...), s.commandsOf(onPrimary))
	s.run(1, `sudo aiondb-ha token --config /etc/aiondb-ha/config.json --api-read -o read-token
		sudo aiondb-ha token --config /etc/aiondb-ha/config.json --api-ca -o aiondb-ha-ca.pem`)
	s.copy(1, "read-token", application)
	s.copy(1, "aiondb-ha-ca.pem", application)
	s.run(application, `sudo apt install ./old/*.deb; sudo cp read-token aiondb-ha-ca.pem /etc/aiondb-ha/
		echo AIONDB_HA_API_ADDR=10.0.0.1:7700,10.0.0.2:7700,10.0.0.3:7700 | sudo tee /etc/aiondb-ha/proxy.env
		sudo systemctl enable --now aiondb-ha-proxy`)
	l := s.startLoad()
	const certificate = "sudo cat /var/lib/aiondb-ha/postgres/data/server.crt"
	// A node renews a marked certificate at each start. Without the mark it is like an operator's, or one of 0.1.3.
	s.run(1, "sudo sed -i '/^# aiondb-ha renews/d' /var/lib/aiondb-ha/postgres/data/server.crt")
	pinned := s.run(1, certificate)

	upgrade := commandsIn(section(t, "operate/upgrading.md", "Upgrade"))
	upgrade = slices.DeleteFunc(upgrade, func(command string) bool { return !strings.HasPrefix(command, "sudo ") })
	for _, n := range s.primaryFirst(nodes...) {
		s.follow(n, upgrade)
		s.settle(nodes...)
		l.check(fmt.Sprint("the upgrade of machine ", n), true)
	}
	for _, n := range nodes {
		if versions := s.status(n).Versions; !slices.Equal(versions, []string{"v0.1.5"}) {
			t.Errorf("machine %d knows the versions %q", n, versions)
		}
	}
	s.wantGuard(nodes...)
	s.wantNoWarning("aiondb_guard", nodes...)
	if s.run(1, certificate) != pinned {
		t.Error("the upgrade has replaced a certificate that clients may trust")
	}

	// As docs/operate/security.md says, the servers get certificates of the cluster.
	// Then the proxy can come from an invitation.
	s.run(1, "sudo aiondb-ha setup invite proxy")
	for _, n := range nodes {
		s.run(n, "sudo rm /var/lib/aiondb-ha/postgres/data/server.{crt,key}")
	}
	for _, n := range nodes {
		s.until("a new certificate", func() bool { _, err := s.try(n, certificate); return err == nil })
	}
	l.check("new certificates", true)
	l.pause() // the proxy's restart ends its sessions
	s.copy(1, "proxy.invitation", application)
	s.run(application, `sudo apt install ./aiondb-ha_*.deb; sudo systemctl stop aiondb-ha-proxy
		sudo rm /etc/aiondb-ha/{proxy.env,read-token,aiondb-ha-ca.pem}; sudo aiondb-ha setup proxy proxy.invitation`)
	l.resume()
	s.run(1, "sudo aiondb-ha switchover")
	l.check("a switchover with the new proxy", true)
}

// TestAionDB sets the engine aiondb up on one machine, with its proxy.
func TestAionDB(t *testing.T) {
	s := newSite(t)
	if os.Getenv("AIONDB_BIN") == "" {
		t.Skip("needs AionDB's server in AIONDB_BIN")
	}
	s.create(1)
	s.host(`cp "$AIONDB_BIN" %s/usr/local/bin/aiondb`, s.disk(1))
	s.run(1, `sudo apt install postgresql-client ./aiondb-ha_*.deb
		sudo aiondb-ha setup init 10.0.0.1 --engine aiondb --unencrypted-storage
		sudo aiondb-ha setup proxy proxy.invitation`)
	const psql = `eval "$(sudo grep BOOTSTRAP /etc/aiondb-ha/aiondb.env)"; PGPASSWORD=$AIONDB_BOOTSTRAP_PASSWORD \
		psql -At 'host=127.0.0.1 port=6432 user=admin dbname=default' `
	s.run(1, psql+`-c 'CREATE TABLE greetings (word text)' -c "INSERT INTO greetings VALUES ('hello')"`)
	s.reboot(1)
	if out := s.run(1, psql+"-c 'SELECT word FROM greetings'"); out != "hello\n" {
		t.Errorf("after a reboot the table has %q", out)
	}

	s.run(1, "sudo install -d -o aiondb-ha /backup; sudo grep BOOTSTRAP /etc/aiondb-ha/aiondb.env >before")
	s.follow(1, commandsIn(section(t, "aiondb/backup.md", "Back up")))
	s.follow(1, commandsIn(section(t, backupPage, "Reusing machines")))
	restore := commandsIn(section(t, "aiondb/backup.md", "Restore"))[0]
	s.run(1, strings.Replace(restore, ",10.0.0.2,10.0.0.3", " --unencrypted-storage", 1))
	if out := s.run(1, `. ./before; PGPASSWORD=$AIONDB_BOOTSTRAP_PASSWORD \
		psql -At 'host=10.0.0.1 port=7800 user=admin dbname=default' -c 'SELECT word FROM greetings'`); out != "hello\n" {
		t.Errorf("after a restore the table has %q", out)
	}
}
