package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"time"
)

// storeLogs measures StoreLogs of one entry and of many, with and without readers.
func storeLogs(b *bench) error {
	shapes := []struct {
		count, size int
		goals       []goal
	}{
		{1, 128, []goal{atMost(1, nameWAL), atMost(0.5, nameBolt)}},
		{1, 1024, []goal{atMost(1, nameWAL), atMost(0.5, nameBolt)}},
		{64, 1024, []goal{atMost(1, nameWAL), atMost(0.4, nameBolt)}},
	}
	for _, withReaders := range []int{0, readers} {
		group := "StoreLogs"
		if withReaders > 0 {
			group = fmt.Sprintf("StoreLogs beside %d readers", withReaders)
		}
		for _, shape := range shapes {
			kinds := payloadKinds
			if withReaders == 0 {
				kinds = kindsOf(shape.size)
			}
			for _, p := range kinds {
				name := fmt.Sprintf("storelogs/%s/%dx%d/readers=%d", p.name, shape.count, shape.size, withReaders)
				label := fmt.Sprintf("%d × %s, %s", shape.count, sizeText(shape.size), p.name)
				err := b.step(name, func(dir string) error {
					load := appendLoad{calls: b.scale.appends, count: shape.count, readers: withReaders, quantile: 0.5}
					if shape.count > 1 {
						load.calls = max(1, load.calls/2)
					}
					all, err := pairedAppends(b, dir, p.make(shape.size), load)
					if err == nil {
						b.add(makeRow(group, label, nanoseconds, all, shape.goals...))
					}
					return err
				})
				if err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// slowAppends measures the 99th percentile of StoreLogs, which needs longer rounds.
func slowAppends(b *bench) error {
	for _, shape := range []struct{ count, size int }{{1, 128}, {1, 1024}, {64, 1024}} {
		err := b.step(fmt.Sprintf("storelogs/p99/%dx%d", shape.count, shape.size), func(dir string) error {
			load := appendLoad{calls: b.scale.batches, count: shape.count, quantile: 0.99}
			all, err := pairedAppends(b, dir, newOpaque(shape.size), load)
			if err == nil {
				label := fmt.Sprintf("%d × %s, opaque", shape.count, sizeText(shape.size))
				b.add(makeRow("StoreLogs, p99", label, nanoseconds, all, atMost(1, nameWAL)))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// appendLoad describes a round of appends.
type appendLoad struct {
	calls, count int // count entries in each call
	readers      int
	pause        time.Duration // after each call
	quantile     float64       // of the calls, which is the value of the round
}

func sizeText(size int) string {
	if size%1024 == 0 {
		return fmt.Sprintf("%d KiB", size/1024)
	}
	return fmt.Sprintf("%d B", size)
}

// pairedAppends measures appends to all stores and the raw disk in turn.
func pairedAppends(b *bench, dir string, data payloads, load appendLoad) (all []series, err error) {
	load.pause = b.pause
	var cs []contender
	for _, k := range kinds {
		l, err := openLane(k, filepath.Join(dir, k.name), data)
		if err != nil {
			cs = append(cs, broken(k.name, err))
			continue
		}
		defer func() { _ = l.close() }()
		if err := l.fillTo(b.scale.preload); err != nil {
			cs = append(cs, broken(k.name, err))
			continue
		}
		cs = append(cs, contender{k.name, appendRound(load, l.recent(1024), l.append)})
	}
	d, err := newDisk(filepath.Join(dir, nameDisk), max(1<<24, int64(load.count*data.size()*load.calls)), data)
	if err != nil {
		return nil, err
	}
	defer func() { _ = d.close() }()
	cs = append(cs, contender{nameDisk, appendRound(load, d.read, d.append)})
	return alternate(b.scale.rounds, cs), nil
}

// broken returns a contender that fails with the given reason.
func broken(name string, reason error) contender {
	return contender{name, func(int) (float64, error) { return 0, reason }}
}

// appendFunc appends n entries durably and returns the duration.
type appendFunc func(n int) (time.Duration, error)

// appendRound returns a round that calls app several times.
func appendRound(load appendLoad, read burst, app appendFunc) func(int) (float64, error) {
	return func(int) (float64, error) {
		took := make([]float64, 0, load.calls)
		err := beside(load.readers, read, func() error {
			for range load.calls {
				t, err := app(load.count)
				if err != nil {
					return err
				}
				took = append(took, float64(t))
				time.Sleep(load.pause)
			}
			return nil
		})
		slices.Sort(took)
		return quantile(took, load.quantile), err
	}
}
