package consensus

import (
	"reflect"

	"github.com/hashicorp/raft"
)

// endingWith makes a future return raft.ErrRaftShutdown once done is closed. Raft never answers the requests that
// are queued when it ends, so their goroutines would wait forever. Its futures have an exported field for that, in a
// type that is not exported. Only their method Error reads it.
func endingWith(done chan struct{}, future raft.Future) raft.Future {
	if v := reflect.Indirect(reflect.ValueOf(future)); v.Kind() == reflect.Struct {
		if field := v.FieldByName("ShutdownCh"); field.CanSet() && field.Type() == reflect.TypeOf(done) {
			field.Set(reflect.ValueOf(done))
		}
	}
	return future
}
