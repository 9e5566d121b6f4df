// Package replay runs synctest bubbles that a seed determines.
//
// That needs the build tag replay and the changes of Go's runtime that the program in ./overlay writes. tools/replay
// runs go test with both. In such a bubble one goroutine runs until it blocks, and the seed picks the next one. The
// seed also decides the choices of select, the order of simultaneous timers and of maps, and all random numbers.
//
// A goroutine is never interrupted between two blocking points, so a replayed run finds no data race. Run the same
// tests with the race detector too.
package replay
