package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/pairdb/coordinator/ops/internal/faults"
)

// controls implements faults.Cluster for a coordinator in dev mode.
type controls struct{ c *coordinator }

// with passes the current stores, embedded nodes and engine to f, and keeps a reset from replacing them meanwhile.
func (d controls) with(f func(*core) error) error {
	d.c.replacing.Lock()
	defer d.c.replacing.Unlock()
	if err := d.c.gate.Traffic.Closed(); err != nil {
		return err
	}
	return f(d.c.core.Load())
}

func (d controls) StopNode(id string) error {
	return d.with(func(k *core) error {
		return d.logged(k.faults.SetStopped(id, true), "stop a storage node", "node_id", id)
	})
}

func (d controls) StartNode(id string) error {
	return d.with(func(k *core) error {
		return d.logged(k.faults.SetStopped(id, false), "start a storage node", "node_id", id)
	})
}

func (d controls) LoseResponses(count int) error {
	return d.with(func(k *core) error {
		return d.logged(k.faults.LoseResponses(count), "lose responses", "count", count)
	})
}

func (d controls) Advance(by time.Duration) error {
	return d.with(func(k *core) error {
		if err := d.checkDisposable(k); err != nil {
			return err
		}
		return d.logged(k.faults.Advance(by), "advance the clocks", "by", by.String())
	})
}

func (d controls) Reset() error {
	return d.with(func(k *core) error {
		if err := d.checkDisposable(k); err != nil {
			return err
		}
		if d.c.inMemory {
			return d.logged(d.c.replaceCore(k.cfg), "reset")
		}
		root := d.c.cfg.DataDir
		outdated, err := os.ReadDir(root)
		if err != nil {
			return fmt.Errorf("reset: %w", err)
		}
		dir, err := os.MkdirTemp(root, "reset-")
		if err == nil {
			err = d.c.replaceCore(d.c.configured.InDataDir(dir))
		}
		if err != nil {
			return fmt.Errorf("reset: %w", err)
		}
		for _, file := range outdated {
			err = errors.Join(err, os.RemoveAll(filepath.Join(root, file.Name())))
		}
		return d.logged(err, "reset")
	})
}

// checkDisposable fails if any store or storage node outlives the process. Such a store would keep timestamps from
// the future after Advance, and would keep data after Reset.
func (d controls) checkDisposable(k *core) error {
	if !disposable(d.c.configured) {
		return fmt.Errorf("%w: it keeps its data; start it without -data, and without stores or storage nodes in a "+
			"configuration file",
			faults.ErrUnsupported)
	}
	if len(k.nodes) == 0 {
		return fmt.Errorf("%w: each storage node runs in another process", faults.ErrUnsupported)
	}
	for _, n := range k.engine.Status(context.Background()).Nodes {
		if k.nodes[n.ID] == nil {
			return fmt.Errorf("%w: storage node %s runs in another process", faults.ErrUnsupported, n.ID)
		}
	}
	return nil
}

func (d controls) logged(err error, what string, fields ...any) error {
	if err == nil {
		d.c.log.Info("on request: "+what, fields...)
	}
	return err
}

// stopped reports which embedded storage nodes are stopped, by id.
func (d controls) stopped() map[string]bool { return d.c.core.Load().faults.Stopped() }
