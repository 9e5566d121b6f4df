// Package blackbox tests the store through its API and its files, mostly on a simulated disk: crashes, full
// disks, damage and repair.
package blackbox
