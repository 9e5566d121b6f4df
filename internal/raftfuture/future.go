// Package raftfuture ends the wait for a future of hashicorp/raft.
package raftfuture

import (
	"reflect"
	"sync"

	"github.com/hashicorp/raft"
)

// EndingWith makes a future return raft.ErrRaftShutdown once done is closed. Raft never answers the requests that
// are queued when it ends, so their goroutines would wait forever. Its futures have an exported field for that, in a
// type that is not exported. Only their method Error reads it.
func EndingWith(done chan struct{}, future raft.Future) raft.Future {
	v := reflect.Indirect(reflect.ValueOf(future))
	if v.Kind() != reflect.Struct {
		return future
	}
	index, known := shutdownFields.Load(v.Type())
	if !known {
		field, _ := v.Type().FieldByName("ShutdownCh")
		index, _ = shutdownFields.LoadOrStore(v.Type(), field.Index)
	}
	if field := v.FieldByIndex(index.([]int)); field.CanSet() && field.Type() == reflect.TypeOf(done) {
		field.Set(reflect.ValueOf(done))
	}
	return future
}

// shutdownFields has the index of that field by type, because a search by name is slow.
var shutdownFields sync.Map
