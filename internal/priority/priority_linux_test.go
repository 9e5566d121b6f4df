package priority

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
)

const nodeEnv = "AIONDB_TEST_PRIORITY"

func init() { runtime.LockOSThread() } // so that no program is started from the first thread

func TestMain(m *testing.M) {
	if os.Getenv(nodeEnv) == "" {
		os.Exit(m.Run())
	}
	err := Raise()
	values := map[int]bool{}
	threads, _ := os.ReadDir("/proc/self/task")
	for _, thread := range threads {
		id, _ := strconv.Atoi(thread.Name())
		value, _ := niceOf(id)
		values[value] = true
	}
	server := make(chan []byte)
	go func() {
		LockOrdinaryThread()
		out, _ := exec.Command("nice").Output()
		server <- out
	}()
	fmt.Printf("threads %v, server %s, session %s, refused %t", slices.Sorted(maps.Keys(values)),
		strings.TrimSpace(string(<-server)), sessionNice(), err != nil)
}

// sessionNice returns the nice value of this session, or "" if the kernel has none.
func sessionNice() string {
	group, _ := os.ReadFile("/proc/self/autogroup")
	_, value, _ := strings.Cut(strings.TrimSpace(string(group)), " nice ")
	return value
}

func TestNodeRunsAheadOfItsServer(t *testing.T) {
	own, _ := niceOf(os.Getpid())
	out, _ := exec.Command("nice", "-n", "-1", "nice").Output()
	if own != 0 || string(out) != "-1\n" || sessionNice() == "" {
		t.Skip("needs the right to raise a priority, and a kernel that schedules by sessions")
	}
	for _, c := range []struct {
		name    string
		before  []string
		leads   bool
		outcome string
	}{
		{"as a service", nil, true, "threads [-15], server 0, session -15, refused false"},
		{"in a shell", nil, false, "threads [-15], server 0, session " + sessionNice() + ", refused false"},
		{"with a chosen value", []string{"nice", "-n", "-3"}, true, "threads [-3], server -3, session 0, refused false"},
		{"without the right", []string{"prlimit", "--nice=0", "setpriv", "--bounding-set=-sys_nice"}, true,
			"threads [0], server 0, session 0, refused true"},
	} {
		line := append(c.before, os.Args[0])
		node := exec.CommandContext(t.Context(), line[0], line[1:]...)
		node.Env, node.SysProcAttr = append(os.Environ(), nodeEnv+"=1"), &syscall.SysProcAttr{Setsid: c.leads}
		if out, err := node.CombinedOutput(); err != nil || string(out) != c.outcome {
			t.Errorf("%s: %s (%v), want %s", c.name, out, err, c.outcome)
		}
	}
}

func TestUnitAllowsThePriority(t *testing.T) {
	unit, err := os.ReadFile("../../deploy/systemd/aiondb-ha.service")
	if want := fmt.Sprintf("\nLimitNICE=%d\n", nice); err != nil || !strings.Contains(string(unit), want) {
		t.Errorf("the unit lacks %q: %v", want, err)
	}
}
