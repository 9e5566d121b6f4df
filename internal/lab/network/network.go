// Package network gives each machine of a local cluster a network namespace, and links that can be cut or made distant.
//
// All machines are on a bridge in the namespace of this process, where the clients run. A link with a delay, a loss or
// another limit leaves the bridge: a route sends its packets to a tun device, and the line carries them to the tun
// device of the receiver. Other packets never leave the kernel.
//
//	this process, the clients      machine 1          machine 2
//	      br0 .254                 eth0 .1  far0      eth0 .2  far0
//	       │  └──────── v1 ─────────┘        │         │        │
//	       └─────────── v2 ──────────────────│─────────┘        │
//	      the line ──────────────────────────┴──────────────────┘
//
// The addresses are loopback addresses, because a node's API needs no token there. The kernel is configured to route
// them like other addresses. It removes all of this when the last process in it ends, for whatever reason.
package network

import (
	"os"
	"os/exec"
	"path/filepath"
)

// Clients is the machine of this process. It has no distance from any other.
const Clients = 0

// isolatedEnv is set for a copy of this program, to the ID of the user who started it. Nodes do not get it, because it
// has the prefix of the settings.
const isolatedEnv = "AIONDB_HA_LAB_ISOLATED"

// Isolated reports whether this process was started by a command of Copy.
func Isolated() bool { return os.Getenv(isolatedEnv) != "" }

// InUserNamespace reports whether this process is Isolated, and root only there.
func InUserNamespace() bool { return Isolated() && os.Getenv(isolatedEnv) != "0" }

// Tool finds a program, including those in directories that are only in root's PATH.
func Tool(name string) string {
	if path, err := exec.LookPath(name); err == nil {
		return path
	}
	for _, dir := range []string{"/usr/sbin", "/sbin", "/usr/local/sbin"} {
		if path, err := exec.LookPath(filepath.Join(dir, name)); err == nil {
			return path
		}
	}
	return ""
}
