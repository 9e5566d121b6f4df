// Package machines has the tests that follow the manual on Debian machines with a real systemd. `make machines-test`
// builds the packages and the root file system, and runs them.
//
// A machine is a container of systemd-nspawn on an overlay of that file system. The tests run in namespaces of their
// own for the network, the mounts and the processes, so the machines reach only each other and end with the tests.
// Outside of those, they have one control group and one temporary directory, and remove both.
package machines
