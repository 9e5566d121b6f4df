package httpapi

import (
	"net/http"
	"net/http/httptest"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
)

// crowdedItem notices whether another item is encoded at the same time.
type crowdedItem struct{ encoding, overlaps *atomic.Int32 }

func (c crowdedItem) MarshalJSON() ([]byte, error) {
	if c.encoding.Add(1) > 1 {
		c.overlaps.Add(1)
	}
	runtime.Gosched()
	c.encoding.Add(-1)
	return []byte("1"), nil
}

// stuckClient reads nothing until it is released.
type stuckClient struct {
	http.ResponseWriter
	stuck, release chan struct{}
}

func (c stuckClient) Write(p []byte) (int, error) {
	if p[0] == '1' {
		close(c.stuck)
		<-c.release
	}
	return len(p), nil
}

func TestLargeListsAreEncodedInTurns(t *testing.T) {
	item := crowdedItem{new(atomic.Int32), new(atomic.Int32)}
	list := func(w http.ResponseWriter, size int, items ...crowdedItem) {
		if err := writeList(w, []int{}, items, size); err != nil {
			t.Error(err)
		}
	}
	var slow, others sync.WaitGroup
	stuck := stuckClient{httptest.NewRecorder(), make(chan struct{}), make(chan struct{})}
	slow.Go(func() { list(stuck, bulkLen, item) })
	<-stuck.stuck // a client that does not read holds up no other one
	for range 50 {
		others.Go(func() { list(httptest.NewRecorder(), bulkLen, item, item, item) })
	}
	others.Wait()
	close(stuck.release)
	slow.Wait()
	if n := item.overlaps.Load(); n > 0 {
		t.Errorf("%d items were encoded beside another one", n)
	}
	defer takeTurn(bulkLen)()
	list(httptest.NewRecorder(), bulkLen-1, item) // a small list needs no turn
}
