// Package e2e tests the built program as real processes, which are killed, paused,
// misconfigured and interrupted. It contains only tests.
package e2e
