package sim

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestStarvedRunDoesNotHang(t *testing.T) {
	for percent, want := range map[time.Duration]bool{0: true, 1: false, 100: true} {
		synctest.Test(t, func(t *testing.T) {
			began, stopped := time.Now(), make(chan struct{})
			defer time.AfterFunc(time.Hour, func() { close(stopped) }).Stop()
			used := func() time.Duration { return time.Since(began) * percent / 100 }
			if got := hangs(DefaultLimit, used, stopped); got != want {
				t.Errorf("with %d %% of the CPU, it hangs: %v", percent, got)
			}
		})
	}
}
