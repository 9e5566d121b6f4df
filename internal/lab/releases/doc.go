// Package releases tests that the repository installs, and that programs and data of its releases keep
// working. It takes the releases from the git history; docs/operate/upgrading.md states what they promise.
package releases
