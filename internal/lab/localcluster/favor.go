package localcluster

import (
	"fmt"
	"os"
)

// favoredNice gives a session three times the usual share of processor time.
const favoredNice = "-5"

// FavorSession gives the session that a process leads the share of three PostgreSQL backends. Here a node competes
// with the backends of all nodes, and on a machine of its own only with those of one. It takes root, and a kernel that
// schedules by sessions; otherwise the share stays as it is.
func FavorSession(pid int) {
	_ = os.WriteFile(fmt.Sprintf("/proc/%d/autogroup", pid), []byte(favoredNice), 0)
}
