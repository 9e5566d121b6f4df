package pace

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestTasksMeet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const short, long = 50 * time.Millisecond, 200 * time.Millisecond
		<-time.After(13 * time.Millisecond)
		if Next(1, short) == Next(2, short) {
			t.Error("two nodes wake at once")
		}
		<-time.After(Next(1, long))
		if Next(1, short) != short || Next(1, long) != long {
			t.Errorf("after a common moment, the next ones are in %v and %v", Next(1, short), Next(1, long))
		}
	})
}

func TestTasksMeetATickerAfterAlign(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		<-time.After(13 * time.Millisecond)
		<-time.After(Align(Poll) + time.Millisecond)
		defer aligned.Store(false)
		foreign := time.NewTicker(Poll)
		for range 3 {
			<-foreign.C
			if Next(1, Tick) != Tick || Next(2, Poll) != Poll {
				t.Errorf("at a tick of the library, the next moments are in %v and %v", Next(1, Tick), Next(2, Poll))
			}
		}
	})
}
