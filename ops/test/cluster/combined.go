package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/pairdb/coordinator/backends"
	"github.com/pairdb/coordinator/backends/sqlite"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
)

// SpareNode returns a storage node that is down, on a new host. The id may be that of a member. Heal, Nodes and
// Members leave the node out.
func (c *Cluster) SpareNode(id, host string, disk Snapshot) *Node {
	n := &Node{ID: id, VirtualNodes: c.config.VirtualNodes, Supports: c.config.Supports, cluster: c, host: host}
	n.Mount(disk)
	c.hosts.Store(host, n)
	c.extras = append(c.extras, n.Crash)
	return n
}

// Setup is what an operator gives a process.
type Setup struct {
	Coordinator *Coordinator
	Node        *Node // Node is the flag -storage-node, or nil.
	Store       *sqlite.Store
	Blocks      []*Node
	// Last is the file topology.json in the data directory, or zero.
	Last coord.Topology
}

// Booted is a process that starts with the checks and the registrations of the program.
type Booted struct {
	Setup
	start *process      // start makes the calls before the engine runs.
	done  chan struct{} // done is closed when the process has joined or exited.
	err   error
}

// Boot starts a process in the background. Its coordinator and its node must be down.
func (c *Cluster) Boot(s Setup) *Booted {
	b := &Booted{Setup: s, start: newProcess(), done: make(chan struct{})}
	c.extras = append(c.extras, b.Kill)
	go func() {
		defer close(b.done)
		b.err = b.run(b.start.ctx)
		if b.err != nil {
			c.Logf("%s exits: %v", s.Coordinator.ID, b.err)
			b.crash()
		}
	}()
	return b
}

// ErrStarting is the result of Err for a process that has neither joined nor exited.
var ErrStarting = errors.New("the process is still starting")

// Err returns why the process has exited, or ErrStarting, or nil once it has joined.
func (b *Booted) Err() error {
	select {
	case <-b.done:
		return b.err
	default:
		return ErrStarting
	}
}

// Kill crashes the process.
func (b *Booted) Kill() {
	b.start.kill()
	<-b.done
	b.crash()
}

func (b *Booted) crash() {
	b.Coordinator.Crash()
	if b.Node != nil {
		b.Node.Crash()
	}
}

func (b *Booted) prepare(o *engine.Options) {
	o.NodeID = b.Coordinator.ID
	o.LastTopology = b.Last
	for _, n := range b.Blocks {
		o.Seeds = append(o.Seeds, n.Registration())
	}
}

func (b *Booted) run(ctx context.Context) error {
	co := b.Coordinator
	if err := b.admit(ctx); err != nil {
		return err
	}
	if err := b.retry(ctx, func() error { return co.start(b.Store, b.prepare) }); err != nil {
		return err
	}
	members := co.Engine().Members
	for _, n := range b.Blocks {
		register := func() error {
			_, err := members.RegisterNode(ctx, n.Registration())
			return err
		}
		if err := b.retry(ctx, register); err != nil {
			return err
		}
	}
	if b.Node == nil {
		return nil
	}
	own := b.Node.Registration()
	who, err := b.Node.Store().Describe(ctx)
	for own.UUID = who.UUID; ctx.Err() == nil; sleep(ctx, time.Second) {
		if err = members.JoinOwnNode(ctx, own); err == nil || errors.Is(err, coord.ErrWrongCluster) {
			break
		}
		co.cluster.Logf("%s cannot join: %v", co.ID, err)
	}
	return err
}

// admit makes the node reachable once the checks have passed.
func (b *Booted) admit(ctx context.Context) error {
	options := b.Coordinator.configure(b.start, b.Store, b.prepare)
	if b.Node == nil {
		return b.retry(ctx, func() error { return engine.CheckStart(ctx, options, nil) })
	}
	p := b.Node.open()
	if err := b.retry(ctx, func() error { return engine.CheckStart(ctx, options, p.store) }); err != nil {
		return errors.Join(err, p.store.Close())
	}
	b.Node.running.Store(p)
	return nil
}

func (b *Booted) retry(ctx context.Context, try func() error) error {
	waiting := func(who string, err error) { b.Coordinator.cluster.Logf("%s waits: %v", who, err) }
	_, err := backends.Retry(ctx, waiting, b.Coordinator.ID, func() (struct{}, error) { return struct{}{}, try() })
	return err
}
