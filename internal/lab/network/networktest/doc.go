// Package networktest runs a test in namespaces of its own, where it has a network with distance. It needs Linux.
package networktest
