//go:build !race

package rawio

func noteSend([]byte)    {}
func noteReceive([]byte) {}
