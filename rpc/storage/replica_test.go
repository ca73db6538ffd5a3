package storage

import (
	"bytes"
	"context"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/acceptor"
	"github.com/pairdb/coordinator/ops/test/support/fakenode"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// memoryReplica is a replica in memory whose responses a test can hold back.
type memoryReplica struct {
	fakenode.Empty
	id, uuid string

	mu          sync.Mutex
	held        map[coord.Position]coord.Version
	fail        error // of every call
	epoch       uint64
	lowWater    int64 // of every head and read
	incarnation uint64
	clock       time.Duration
	wall        time.Time
	// callIncarnation and callHeartbeat are the node clock of the last apply or drop.
	callIncarnation uint64
	callHeartbeat   time.Duration
	// waiting are the calls that came while the replica was held.
	waiting []*coord.Call
	holding bool
	started atomic.Int64 // calls that came
}

func newMemoryReplica() *memoryReplica {
	return &memoryReplica{id: "storage-1", uuid: "uuid-1", held: make(map[coord.Position]coord.Version)}
}

// hold keeps back answers until release.
func (r *memoryReplica) hold() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.holding = true
}

// release answers what waited.
func (r *memoryReplica) release() {
	r.mu.Lock()
	waiting := r.waiting
	r.waiting = nil
	r.holding = false
	r.mu.Unlock()
	for _, c := range waiting {
		r.Do(c)
	}
}

// releaseOne waits for a call and answers it.
func (r *memoryReplica) releaseOne() {
	for {
		r.mu.Lock()
		if len(r.waiting) > 0 {
			call := r.waiting[0]
			r.waiting = r.waiting[1:]
			err := r.answer(call)
			r.mu.Unlock()
			call.Finish(err)
			return
		}
		r.mu.Unlock()
		time.Sleep(time.Millisecond)
	}
}

// forget drops the calls that wait: they are never answered.
func (r *memoryReplica) forget() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.waiting = nil
	r.holding = false
}

func (r *memoryReplica) waits() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.waiting)
}

func (r *memoryReplica) failWith(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fail = err
}

func (r *memoryReplica) Do(c *coord.Call) {
	r.started.Add(1)
	r.mu.Lock()
	if r.holding {
		r.waiting = append(r.waiting, c)
		r.mu.Unlock()
		return
	}
	err := r.fail
	if err == nil {
		err = r.answer(c)
	}
	r.mu.Unlock()
	c.Finish(err)
}

func (r *memoryReplica) answer(c *coord.Call) error {
	at := coord.Position{Token: c.Token, Keyspace: c.Keyspace, Key: c.Key}
	held := r.held[at]
	if c.Epoch != 0 && c.Epoch < r.epoch {
		return &coord.StaleRingError{Epoch: r.epoch}
	}
	switch c.Kind {
	case coord.CallDrop:
		r.callIncarnation = c.Incarnation
		r.callHeartbeat = c.NodeClock
		if held.Head.Compare(&c.Version.Head) == 0 {
			held = coord.Version{}
			delete(r.held, at)
		}
	case coord.CallApply:
		r.callIncarnation = c.Incarnation
		r.callHeartbeat = c.NodeClock
		store, err := acceptor.Admit(&held.Head, r.lowWater, coord.Ballot{}, &c.Version.Head, c.Intent, time.Now(),
			coord.DefaultMaxClockOffset)
		if err != nil {
			return err
		}
		if store {
			held = c.Version
			held.Value = bytes.Clone(held.Value)
			r.held[at] = held
		}
	}
	c.Held = held
	c.LowWaterMark = r.lowWater
	if c.Kind != coord.CallRead {
		c.Held.Value = nil
	}
	return nil
}

func (r *memoryReplica) Unavailable() error { return nil }

func (r *memoryReplica) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch req := req.(type) {
	case coord.DescribeRequest:
		return coord.NodeDescription{ID: r.id, UUID: r.uuid, Keys: int64(len(r.held)), DiskUsedFraction: 0.5}, r.fail
	case coord.ScanRequest:
		return r.scan(req), nil
	}
	return r.Empty.Ask(ctx, h, req)
}

func (r *memoryReplica) scan(req coord.ScanRequest) coord.ScanPage {
	var page coord.ScanPage
	for at, v := range r.held {
		if (req.Keyspace == "" || at.Keyspace == req.Keyspace) && req.Span.Contains(at.Token) &&
			(req.After == nil || at.Compare(*req.After) > 0) {
			page.Items = append(page.Items, coord.ScanItem{Position: at, Head: v.Head})
		}
	}
	slices.SortFunc(page.Items, func(a, b coord.ScanItem) int { return a.Position.Compare(b.Position) })
	if len(page.Items) > req.Limit {
		page.Items = page.Items[:req.Limit]
		page.Next = &page.Items[req.Limit-1].Position
	}
	return page
}

func (r *memoryReplica) Heartbeat() coord.Heartbeat {
	r.mu.Lock()
	defer r.mu.Unlock()
	return coord.Heartbeat{Incarnation: r.incarnation, Clock: r.clock, Wall: r.wall, At: time.Now()}
}

func (r *memoryReplica) Close() error { return nil }

// storageNode is a served replica that can be stopped and started again at
// its address.
type storageNode struct {
	t       testing.TB
	replica coord.Replica
	address string
	server  *Server
	served  chan error
	local   bool // local makes clients use a pipe.
	// memory replaces the socket, unless it is nil. Such a node cannot start again.
	memory *bufconn.Listener
}

func startNode(t testing.TB, replica coord.Replica) *storageNode {
	t.Helper()
	n := &storageNode{t: t, replica: replica, address: "127.0.0.1:0"}
	n.start()
	t.Cleanup(n.kill)
	return n
}

func (n *storageNode) start() {
	n.t.Helper()
	lis, err := n.listen()
	if err != nil {
		n.t.Fatal(err)
	}
	if n.memory == nil {
		n.address = lis.Addr().String()
	}
	if n.server, err = NewServer(ServerOptions{Replica: n.replica}); err != nil {
		n.t.Fatal(err)
	}
	n.served = make(chan error, 1)
	server := n.server
	served := n.served
	go func() { served <- server.Serve(lis) }()
}

func (n *storageNode) listen() (net.Listener, error) {
	if n.memory != nil {
		return n.memory, nil
	}
	return net.Listen("tcp", n.address)
}

// kill cuts every connection.
func (n *storageNode) kill() {
	if n.server == nil {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	n.server.Stop(ctx)
	n.server = nil
	if err := <-n.served; err != nil {
		n.t.Errorf("serve: %v", err)
	}
}

// connect returns a client that is connected.
func (n *storageNode) connect(opts Options) *Client {
	n.t.Helper()
	opts.Address = n.address
	if n.local {
		opts.Local = n.server
	}
	if n.memory != nil {
		opts.Dial = func(ctx context.Context, _ string) (net.Conn, error) { return n.memory.DialContext(ctx) }
	}
	c, err := Dial(opts)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { c.Close() })
	must.Eventually(n.t, "connected", func() bool { return c.Unavailable() == nil && c.large.unavailable() == nil })
	return c
}

// ended receives finished calls.
type ended chan *coord.Call

func (e ended) Done(c *coord.Call) { e <- c }

func (e ended) wait(t testing.TB) *coord.Call {
	t.Helper()
	select {
	case c := <-e:
		return c
	case <-time.After(10 * time.Second):
		t.Fatal("a call did not end within 10 s")
		return nil
	}
}
