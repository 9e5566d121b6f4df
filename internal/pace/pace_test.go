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
