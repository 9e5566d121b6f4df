// Package apiview turns what the core and gossip know into the types of package api. It has no clock and does no I/O.
package apiview
