package aiondb

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/aiondb/aiondb-ha/internal/lab/handrun"
)

func TestProgramIsReplacedUnderItsNode(t *testing.T) {
	bin := filepath.Join(t.TempDir(), "aiondb")
	install := func(version string) {
		script := "#!/bin/sh\necho 'aiondb " + version + " (0.1)'\n"
		if err := errors.Join(os.WriteFile(bin+".new", []byte(script), 0o700), os.Rename(bin+".new", bin)); err != nil {
			t.Fatal(err)
		}
	}
	var p program
	await := func(text string, of func() string) {
		handrun.Eventually(t, func() string { return map[bool]string{false: text}[strings.Contains(of(), text)] })
	}
	install("0.1.0")
	ctx, cancel := context.WithCancel(t.Context())
	var watching sync.WaitGroup
	defer watching.Wait()
	defer cancel()
	watching.Go(func() { p.watch(ctx, bin) })
	if await("AionDB 0.1.0", p.name); p.warning() != "" {
		t.Error(p.warning())
	}
	install("0.2.0")
	await("0.2.0 is installed, and the node has started with 0.1.0", p.warning)
}
