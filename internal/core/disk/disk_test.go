package disk

import (
	"testing"
	"time"
)

func TestDiskTimer(t *testing.T) {
	d := &Disk{}
	if d.P99() != 0 {
		t.Error("a percentile was returned before any measurement")
	}
	for i := range diskSamples {
		d.samples = append(d.samples, time.Duration(i)*time.Microsecond)
	}
	if got, want := d.P99(), diskSamples*99/100*time.Microsecond; got != want {
		t.Errorf("p99 is %v, want %v", got, want)
	}
	for range diskSamples { // the old ones are forgotten
		d.note(time.Now().Add(-time.Second))
	}
	if got := d.P99(); got < time.Second || len(d.samples) != diskSamples {
		t.Errorf("p99 is %v of %d", got, len(d.samples))
	}
	if slowest, again := d.TakeSlowest(), d.TakeSlowest(); slowest < time.Second || again != 0 {
		t.Errorf("the slowest write took %v, and then %v", slowest, again)
	}
}
