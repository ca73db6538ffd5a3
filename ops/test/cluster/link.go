package cluster

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/storage"
)

var (
	errNoConnection = fmt.Errorf("%w: %w: no connection", coord.ErrReplicaRejected, coord.ErrReplicaUnavailable)
	errNoResponse   = fmt.Errorf("%w: no response", coord.ErrReplicaUnavailable)
)

// link is a coordinator's connection to a storage node. Its messages have the encoding of the real transport, but
// each travels by itself, so that they overtake each other.
type link struct {
	ctx   context.Context // ends with Close, or with the coordinator's process
	close context.CancelFunc
	route *Route
	node  *Node
	uuid  string // of the expected disk; empty: any

	session   atomic.Pointer[nodeProcess] // whose disk was checked
	heartbeat atomic.Pointer[coord.Heartbeat]
	synced    atomic.Uint64 // the highest that the node has reported

	requests, responses sequence
}

func newLink(owner *process, route *Route, node *Node, target coord.StorageNode) *link {
	l := &link{route: route, node: node, uuid: target.UUID}
	l.synced.Store(target.Synced)
	l.ctx, l.close = context.WithCancel(owner.ctx)
	l.heartbeat.Store(new(coord.Heartbeat))
	return l
}

// connect returns the process at the other end, or nil. Like the real
// transport, it checks the disk's UUID and its last synced commit once per connection.
func (l *link) connect() *nodeProcess {
	p := l.node.running.Load()
	reach, _ := l.route.state()
	if p == nil || reach == Rejected || l.ctx.Err() != nil {
		l.session.Store(nil)
		return nil
	}
	if l.session.Load() == p {
		return p
	}
	expected := false
	p.run(l.ctx, func(ctx context.Context) {
		who, err := p.store.Describe(ctx)
		expected = err == nil && (l.uuid == "" || l.uuid == who.UUID)
		p.store.CheckLostCommits(l.uuid, l.synced.Load())
	})
	if !expected {
		return nil
	}
	l.session.Store(p)
	return p
}

// exchange sends a request and waits for its response. The request travels on
// after ctx has ended, so it may take effect after its caller has given up.
func exchange[T any](ctx context.Context, l *link, serve func(context.Context, *nodeProcess) T) (T, error) {
	var none, result T
	p := l.connect()
	if p == nil {
		return none, errNoConnection
	}
	l.route.calls.Add(1)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	var synced uint64
	arrived := make(chan bool, 1)
	net := &l.route.cluster.network
	net.workers.start(func() {
		arrived <- l.route.carry(ctx, request) && !net.loses() &&
			p.run(ctx, func(ctx context.Context) {
				result = serve(ctx, p)
				synced = p.store.Heartbeat().Synced
			}) &&
			!p.dead() && l.route.carry(ctx, response) && !net.loses()
	})
	select {
	case ok := <-arrived:
		if ok && ctx.Err() == nil {
			l.witness(synced)
			return result, nil
		}
		return none, errNoResponse
	case <-ctx.Done():
		return none, fmt.Errorf("%w: %w", errNoResponse, ctx.Err())
	}
}

func (l *link) witness(synced uint64) {
	for known := l.synced.Load(); synced > known && !l.synced.CompareAndSwap(known, synced); {
		known = l.synced.Load()
	}
}

func (l *link) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	encoded, err := storage.EncodeRequest(h, req)
	if err != nil {
		return nil, err
	}
	if release, ok := req.(coord.ReleaseRequest); ok {
		l.route.cluster.network.releases.LoadOrStore(release.Snapshot, l.route.cluster.Now())
	}

	result, err := exchange(ctx, l, func(ctx context.Context, p *nodeProcess) []byte {
		if resumed := p.disk.endOfStall(); resumed != nil && waitsForSyncs(req) {
			<-resumed
		}
		message := encoded.Serve(ctx, p.replica())
		l.node.sent.Add(int64(len(message)))
		return message
	})
	if err != nil {
		return nil, err
	}
	return encoded.Read(req, result)
}

// reply is the encoded response to a call, with its place in the sequence.
type reply struct {
	message []byte
	place   *place
}

func (l *link) Do(call *coord.Call) {
	net := &l.route.cluster.network
	operation, err := net.wire.EncodeCall(call)
	if err != nil {
		call.Finish(err)
		return
	}

	kind := call.Kind // The node may respond when the call is its owner's again.
	requestPlace := l.requests.next(kind)
	serve := func(_ context.Context, p *nodeProcess) reply {
		replied := make(chan reply, 1)
		respond := func(message []byte) { replied <- reply{message, l.responses.next(kind)} }
		requestPlace.deliver(func() { net.wire.ServeCall(p.replica(), operation, respond) })
		got := <-replied
		l.node.sent.Add(int64(len(got.message)))
		return got
	}

	net.workers.start(func() {
		ctx := context.Background()
		if !call.Deadline.IsZero() {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(ctx, call.Deadline)
			defer cancel()
		}
		var got reply
		err := net.carryCall(ctx, l, call, func() (err error) {
			got, err = exchange(ctx, l, serve)
			if err != nil {
				return err
			}
			return net.wire.ReadReply(call, got.message)
		})
		got.place.deliver(func() { call.Finish(err) })
	})
}

func (l *link) Unavailable() error {
	if l.connect() == nil {
		return errNoConnection
	}
	return nil
}

func (l *link) Heartbeat() coord.Heartbeat {
	if reach, _ := l.route.state(); reach == Up || reach == OnlyHeads {
		if p := l.connect(); p != nil {
			h := p.store.Heartbeat()
			l.heartbeat.Store(&h)
		}
	}
	h := *l.heartbeat.Load()
	h.Synced = l.synced.Load()
	return h
}

// InProcess is what storage.Client reports of a coordinator's own node.
func (l *link) InProcess() bool { return l.route.inProcess }

func (l *link) Close() error {
	l.close()
	return nil
}
