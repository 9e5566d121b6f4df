package jobcopies

import (
	"testing"
	"time"
)

func TestJudgeFindsTwoLeaders(t *testing.T) {
	at := func(second int64) time.Time { return time.Unix(second, 0) }
	good := []Step{{1, 5, at(1)}, {2, 6, at(3)}, {1, 5, at(2)}}
	if err := judge(good); err != nil {
		t.Error(err)
	}
	for _, bad := range []Step{{1, 5, at(4)}, {3, 6, at(4)}} {
		if judge(append(good, bad)) == nil {
			t.Errorf("%v is accepted", bad)
		}
	}
}
