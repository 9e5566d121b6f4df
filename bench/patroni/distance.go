//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime"

	"github.com/aiondb/aiondb-ha/internal/lab/localcluster"
	"github.com/aiondb/aiondb-ha/internal/lab/network"
	"github.com/aiondb/aiondb-ha/protocol"
)

// home is the node that is primary before each fault in a layout, so that both contestants meet the same distances.
const home protocol.NodeID = 1

// runIsolated runs this program again, in namespaces where it may build a network.
func runIsolated(ctx context.Context, args []string) error {
	if os.Geteuid() != 0 {
		return errors.New("a layout needs root")
	}
	cmd, err := network.Copy(args...)
	if err != nil {
		return err
	}
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	runtime.LockOSThread() // the copy ends with the thread that started it
	defer runtime.UnlockOSThread()
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("a layout needs network namespaces: %w", err)
	}
	defer context.AfterFunc(ctx, func() { _ = cmd.Process.Signal(os.Interrupt) })()
	return cmd.Wait()
}

// buildNetwork gives the machines the links of the layout. The caller closes o.net.
func (o *options) buildNetwork() (err error) {
	if o.net, err = network.New(localcluster.DefaultNodes); err != nil {
		return err
	}
	if err = o.net.CheckDistance(); err == nil {
		err = o.net.Place(o.layout)
	}
	if err != nil {
		return errors.Join(err, o.net.Close())
	}
	return nil
}

// placed returns cfg with each process on its machine of the layout, if there is one.
func (o *options) placed(cfg localcluster.Config) localcluster.Config {
	if o.net != nil {
		cfg.Host, cfg.Around = o.net.Host, o.net.Around
	}
	return cfg
}

// goHome makes the node home the primary of a settled cluster.
func (c *cluster) goHome(ctx context.Context) (primary localcluster.Node, err error) {
	err = c.retry(ctx, func(ctx context.Context) (err error) {
		if primary, err = c.settle(ctx); err != nil || primary.ID == home {
			return err
		}
		return errors.Join(fmt.Errorf("node %s is primary", primary.ID), c.switchover(ctx, primary.ID, home))
	})
	return primary, err
}
