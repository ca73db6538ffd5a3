package cluster

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/pairdb/coordinator/backends/pebble"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Node is the machine of a storage node.
type Node struct {
	ID           string
	Zone         string // used by Cluster.Add
	VirtualNodes int    // used by Cluster.Add
	// Supports are the cluster versions of the build with which it starts next.
	Supports coord.ClusterVersions

	cluster  *Cluster
	host     string // host is the id, except on a spare machine.
	beside   *Node  // beside is the node whose host this node shares, or nil.
	clock    clock
	maxCalls int // maxCalls limits the waiting calls, unless it is 0.
	files    *vfs.MemFS
	logs     openLogs
	sent     atomic.Int64                // sent counts the bytes of all responses.
	running  atomic.Pointer[nodeProcess] // nil while the node is down
}

type nodeProcess struct {
	*process
	store *pebble.Node
	disk  *disk

	interceptor atomic.Pointer[coord.Replica]
}

// replica returns the receiver of calls from the network.
func (p *nodeProcess) replica() coord.Replica {
	if r := p.interceptor.Load(); r != nil {
		return *r
	}
	return p.store
}

// NewNode starts a storage node with an empty disk. It is not a member yet.
func (c *Cluster) NewNode() *Node {
	c.mu.Lock()
	n := &Node{
		ID: fmt.Sprint("n", len(c.nodes)+1), Supports: c.config.Supports, cluster: c, files: vfs.NewCrashableMem(),
	}
	n.host = n.ID
	n.Zone = cyclic(c.config.Zones, len(c.nodes))
	n.VirtualNodes = c.config.VirtualNodes * max(cyclic(c.config.Weights, len(c.nodes)), 1)
	c.nodes = append(c.nodes, n)
	c.hosts.Store(n.host, n)
	c.mu.Unlock()
	n.Start()
	return n
}

// NewNodeBeside is like NewNode, but the node has an address on the host of another. Each still fails on its own.
func (c *Cluster) NewNodeBeside(other *Node) *Node {
	n := c.NewNode()
	n.beside = other
	c.hosts.Store(n.Registration().Address(), n)
	return n
}

// nodeAt returns the node that listens at an address, if any.
func (c *Cluster) nodeAt(target coord.StorageNode) (n *Node, known bool) {
	found, known := c.hosts.Load(target.Address())
	if !known {
		found, _ = c.hosts.Load(target.Host)
	}
	n, known = found.(*Node)
	return n, known
}

// cyclic returns element i of the endless repetition of some values, or zero if there are none.
func cyclic[T any](values []T, i int) (value T) {
	if len(values) > 0 {
		value = values[i%len(values)]
	}
	return value
}

// Start starts the node, unless it is running.
func (n *Node) Start() {
	if n.running.Load() == nil {
		n.running.Store(n.open())
	}
}

// open returns a process that nobody can reach yet.
func (n *Node) open() *nodeProcess {
	n.cluster.Logf("%s starts", n.host)
	d := &disk{FS: bufferingFS{n.files, &n.logs}}
	store, err := pebble.OpenNode(pebble.NodeOptions{
		ID: n.ID, Dir: "/", FS: d, Sync: true, MemoryBytes: n.cluster.config.MemoryBytes, Wall: n.clock.now,
		ScrubPeriod:   n.cluster.config.ScrubPeriod,
		KeyCacheBytes: n.cluster.config.KeyCacheBytes, Supports: n.Supports,
		MaxQueuedCalls: n.maxCalls, CheckInvariants: true, Warn: n.warn,
	})
	n.cluster.Must(err)
	return &nodeProcess{process: newProcess(), store: store, disk: d}
}

// warn logs a warning of the node. A wrong count fails the run, because the node's audit would hide it from Recount.
// So does a violated invariant, which a quorum would hide.
func (n *Node) warn(message string) {
	report := n.cluster.Logf
	says := func(err error) bool { return strings.Contains(message, err.Error()) }
	if says(pebble.ErrMiscounted) || says(coord.ErrInvariant) {
		report = n.cluster.Errorf
	}
	report("%s: %s", n.ID, message)
}

// Crash cuts the node's power, so that it loses all data that was not synced.
func (n *Node) Crash() {
	p := n.running.Swap(nil)
	if p == nil {
		return
	}
	n.cluster.Logf("%s crashes", n.host)
	// A dead process sends no responses, so the clone has all that was acknowledged.
	p.kill()
	n.files = n.logs.crashClone(n.files)
	p.disk.resume()
	p.calls.Wait()
	if err := p.store.Close(); err != nil {
		n.cluster.Errorf("close %s: %v", n.ID, err)
	}
}

// Restart crashes the node and starts it again.
func (n *Node) Restart() {
	n.Crash()
	n.Start()
}

// SetReach sets the routes from all coordinators to the node.
func (n *Node) SetReach(reach Reach) {
	for _, co := range n.cluster.Coordinators {
		co.Route(n).Set(reach)
	}
}

// SetSkew sets how far the node's wall clock is ahead.
func (n *Node) SetSkew(skew time.Duration) {
	n.cluster.wasAhead.CompareAndSwap(false, skew > 0)
	if n.clock.set(skew) {
		n.cluster.Logf("%s has clock skew %v", n.ID, skew)
	}
}

// StallDisk makes syncs of the write-ahead log hang until ResumeDisk or Crash.
// The node stays connected, and serves reads that do not depend on them.
func (n *Node) StallDisk() {
	if p := n.running.Load(); p != nil && p.disk.stall() {
		n.cluster.Logf("%s has a stalled disk", n.ID)
	}
}

// ResumeDisk ends StallDisk.
func (n *Node) ResumeDisk() {
	if p := n.running.Load(); p != nil && p.disk.resume() {
		n.cluster.Logf("%s has a working disk", n.ID)
	}
}

// SlowDisk sets how long each sync of the write-ahead log takes, until the node crashes.
func (n *Node) SlowDisk(sync time.Duration) {
	if p := n.running.Load(); p != nil {
		p.disk.delay.Store(int64(sync))
		n.cluster.Logf("%s needs %v for a sync", n.ID, sync)
	}
}

// SetFree sets the free disk space, as a share of the node's reserve, until the node crashes.
func (n *Node) SetFree(share float64) {
	n.files.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: uint64(share * 2 * float64(n.cluster.config.MemoryBytes))})
}

// LoseDisk restarts the node with an empty disk. Cluster.Add rebuilds it.
func (n *Node) LoseDisk() {
	n.Crash()
	n.cluster.Logf("%s loses its disk", n.ID)
	n.files = vfs.NewCrashableMem()
	n.Start()
}

// Snapshot is a copy of a node's disk.
type Snapshot struct{ files *vfs.MemFS }

// CopyDisk copies what the node has synced. Unlike Snapshot, it does nothing that makes the copy recognisable as older.
func (n *Node) CopyDisk() Snapshot { return Snapshot{n.logs.crashClone(n.files)} }

// Snapshot copies the node's disk. It then restarts the node, which makes the
// cluster raise the disk's generation, and waits until every coordinator would
// recognise the copy as older.
func (n *Node) Snapshot() Snapshot {
	c := n.cluster
	n.Crash()
	s := n.CopyDisk()
	n.Start()
	who, err := n.Store().Describe(c.ctx)
	c.Must(err)
	c.Until("the generation of "+n.ID+" rises", func() bool {
		t := c.Topology()
		return t.Node(n.ID).Generation > who.Generation
	})
	c.Refresh()
	return s
}

// Revert restarts the node with an older copy of its disk.
func (n *Node) Revert(s Snapshot) {
	n.Crash()
	n.cluster.Logf("%s gets an older disk", n.ID)
	n.Mount(s)
	n.Start()
}

// EmptyDisk returns a disk that no node has used.
func EmptyDisk() Snapshot { return Snapshot{vfs.NewCrashableMem()} }

// Mount gives a node that is down a copy of a disk.
func (n *Node) Mount(s Snapshot) { n.files = s.files.CrashClone(vfs.CrashCloneCfg{}) }

// Traffic returns how many bytes the node has ever sent to coordinators, and written to its write-ahead log.
func (n *Node) Traffic() (sent, logged int64) { return n.sent.Load(), n.logs.written.Load() }

// Store returns the running node, bypassing the network. It ends the scenario
// if the node is down.
func (n *Node) Store() *pebble.Node {
	p := n.running.Load()
	if p == nil {
		n.cluster.Fatalf("%s is down", n.ID)
		return nil
	}
	return p.store
}

// Intercept delivers calls from the network to a wrapper of Store, until the
// node crashes. It is for faults of single calls. The wrapper's Do may block.
func (n *Node) Intercept(wrapper coord.Replica) {
	if p := n.running.Load(); p != nil {
		p.interceptor.Store(&wrapper)
	}
}

// CountPrepares intercepts the calls of some nodes, and returns the count of their prepares of single keys.
func CountPrepares(nodes ...*Node) *atomic.Int64 {
	prepares := new(atomic.Int64)
	for _, n := range nodes {
		n.Intercept(prepareCounter{n.Store(), prepares})
	}
	return prepares
}

type prepareCounter struct {
	coord.Replica
	prepares *atomic.Int64
}

func (r prepareCounter) Do(call *coord.Call) {
	if call.Kind == coord.CallPrepare {
		r.prepares.Add(1)
	}
	r.Replica.Do(call)
}

// OnlyCatalog is a wrapper for Intercept that lets migrations begin, but serves no data.
type OnlyCatalog struct{ coord.Replica }

// Do fails every call.
func (OnlyCatalog) Do(call *coord.Call) { call.Finish(coord.ErrReplicaUnavailable) }

// Ask fails every request for many keys.
func (r OnlyCatalog) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req.(type) {
	case coord.ScanRequest, coord.ListRequest, coord.ClaimRangeRequest, coord.GarbageRequest,
		coord.SnapshotRequest, coord.JournalRequest, coord.IncarnationRequest, coord.EndClaimsRequest,
		coord.IndexRequest, coord.CheckRequest, coord.ReportRequest, coord.WalkRequest, coord.DoubtRequest:
		return nil, coord.ErrReplicaUnavailable
	}
	return r.Replica.Ask(ctx, h, req)
}

// WithoutGaps returns a wrapper for Intercept that ignores the reports of dead names.
func WithoutGaps(node coord.Replica) coord.Replica {
	return Override(node, func(context.Context, coord.Header, coord.HideRequest) (coord.Done, error) {
		return coord.Done{}, nil
	})
}

// ListFunc sends a listing to a node.
type ListFunc = func(context.Context, coord.ListRequest) (coord.ScanPage, error)

// AroundListings passes a request on to a node. A listing of any kind goes through around.
func AroundListings(
	ctx context.Context, node coord.Asker, h coord.Header, req coord.NodeRequest,
	around func(ctx context.Context, req coord.ListRequest, send ListFunc) (coord.ScanPage, error),
) (any, error) {
	switch req := req.(type) {
	case coord.ListRequest:
		return around(ctx, req, func(ctx context.Context, list coord.ListRequest) (coord.ScanPage, error) {
			return coord.Ask(ctx, node, h, list)
		})
	case coord.ClaimRangeRequest:
		return around(ctx, req.ListRequest, func(ctx context.Context, list coord.ListRequest) (coord.ScanPage, error) {
			return coord.Ask(ctx, node, h, coord.ClaimRangeRequest{ListRequest: list, Claim: req.Claim})
		})
	case coord.IndexRequest:
		return around(ctx, req.ListRequest, func(ctx context.Context, list coord.ListRequest) (coord.ScanPage, error) {
			changed := req
			changed.ListRequest = list
			return coord.Ask(ctx, node, h, changed)
		})
	}
	return node.Ask(ctx, h, req)
}

// Override returns a wrapper for Intercept, in which a function serves one type of request.
func Override[Request coord.Request[Response], Response any](
	node coord.Replica, serve func(context.Context, coord.Header, Request) (Response, error),
) coord.Replica {
	return override[Request, Response]{node, serve}
}

type override[Request, Response any] struct {
	coord.Replica
	serve func(context.Context, coord.Header, Request) (Response, error)
}

func (o override[Request, _]) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if req, ok := req.(Request); ok {
		return o.serve(ctx, h, req)
	}
	return o.Replica.Ask(ctx, h, req)
}

// Contents lists everything that the node holds, including tombstones. The
// node must be running, and its disk must not be stalled.
func (n *Node) Contents() []coord.ScanItem {
	items, err := n.scan()
	n.cluster.Must(err)
	return items
}

func (n *Node) scan() (items []coord.ScanItem, err error) {
	req := coord.ScanRequest{Span: ring.Everything(), Limit: coord.MaxScanPage}
	for {
		page, err := coord.Ask(context.Background(), n.Store(), coord.Header{}, req)
		items = append(items, page.Items...)
		req.After = page.Next
		if err != nil || req.After == nil {
			return items, err
		}
	}
}

// Head returns the version of a key of Tenant that the node holds, or the zero Head.
func (n *Node) Head(key string) coord.Head {
	for _, item := range n.Contents() {
		if item.Position.Keyspace == Tenant && item.Position.Key == key {
			return item.Head
		}
	}
	return coord.Head{}
}
