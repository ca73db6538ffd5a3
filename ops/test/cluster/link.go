package cluster

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

var (
	errNoConnection = fmt.Errorf("%w: %w: no connection", coord.ErrReplicaRejected, coord.ErrReplicaUnavailable)
	errNoResponse   = fmt.Errorf("%w: no response", coord.ErrReplicaUnavailable)
)

// link is a coordinator's connection to a storage node. It does not embed the
// node, so that a new method of coord.Replica cannot bypass the faults.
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
func exchange[T any](
	ctx context.Context, l *link, a access, serve func(context.Context, coord.Replica) (T, error),
) (T, error) {
	var none, result T
	p := l.connect()
	if p == nil {
		return none, errNoConnection
	}
	l.route.calls.Add(1)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	var err error
	var synced uint64
	arrived := make(chan bool, 1)
	net := &l.route.cluster.network
	net.workers.start(func() {
		arrived <- l.route.carry(ctx, request) && !net.loses() &&
			p.run(ctx, func(ctx context.Context) {
				if resumed := p.disk.endOfStall(); resumed != nil && a.everything {
					<-resumed
				}
				result, err = serve(ctx, p.replica())
				synced = p.store.Heartbeat().Synced
			}) &&
			!p.dead() && l.route.carry(ctx, response) && !net.loses()
	})
	select {
	case ok := <-arrived:
		if ok && ctx.Err() == nil {
			l.witness(synced)
			return result, err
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

// reply receives a call from a node.
type reply struct {
	responses *sequence
	turn      chan *turn // turn has room for the one that Done sends.
}

func (r reply) Done(call *coord.Call) { r.turn <- r.responses.next(call.Kind) }

// served is a call that a node has finished, with the turn of its response.
type served struct {
	*coord.Call
	turn *turn
}

func (l *link) Do(call *coord.Call) {
	sent := *call
	done := reply{&l.responses, make(chan *turn, 1)}
	sent.Version.Value = bytes.Clone(call.Version.Value)
	sent.Version.Clock = slices.Clone(call.Version.Clock)
	sent.Round = cloneRound(call.Round)
	sent.Owned = true
	sent.Caller = done
	requestTurn := l.requests.next(call.Kind)
	net := &l.route.cluster.network
	net.workers.start(func() {
		ctx := context.Background()
		if !sent.Deadline.IsZero() {
			var cancel context.CancelFunc
			ctx, cancel = context.WithDeadline(ctx, sent.Deadline)
			defer cancel()
		}
		var got served
		err := net.carryCall(ctx, l, call, func() (err error) {
			got, err = exchange(ctx, l, access{}, func(_ context.Context, r coord.Replica) (served, error) {
				requestTurn.deliver(func() { r.Do(&sent) })
				responseTurn := <-done.turn
				return served{&sent, responseTurn}, sent.Err
			})
			return err
		})
		if got.Call != nil {
			call.Held = got.Held
			call.Valued = got.Valued
			call.Promise = got.Promise
			call.Reports = got.Reports
			call.Age = got.Age
			call.LowWaterMark = got.LowWaterMark
			call.Undecided = got.Undecided
			call.OldestPriority = got.OldestPriority
		}
		got.turn.deliver(func() { call.Finish(err) })
	})
}

// cloneRound returns a copy of a round, which a node may still read after the call has timed out.
func cloneRound(round *coord.Round) *coord.Round {
	if round == nil {
		return nil
	}
	sent := *round
	sent.Keys = slices.Clone(round.Keys)
	for i := range sent.Keys {
		v := &sent.Keys[i].Version
		v.Value = bytes.Clone(v.Value)
		v.Clock = slices.Clone(v.Clock)
	}
	return &sent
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

func (l *link) Close() error {
	l.close()
	return nil
}

func (l *link) Describe(ctx context.Context) (coord.NodeDescription, error) {
	return exchange(ctx, l, access{}, func(ctx context.Context, r coord.Replica) (coord.NodeDescription, error) {
		return r.Describe(ctx)
	})
}

func (l *link) Sizes(ctx context.Context, keyspaces []string) ([]coord.Usage, error) {
	return exchange(ctx, l, access{}, func(ctx context.Context, r coord.Replica) ([]coord.Usage, error) {
		return r.Sizes(ctx, keyspaces)
	})
}

func (l *link) Strip(ctx context.Context, before int64) (bool, error) {
	return exchange(ctx, l, access{everything: true}, func(ctx context.Context, r coord.Replica) (bool, error) {
		return r.Strip(ctx, before)
	})
}

func (l *link) Catalog(ctx context.Context, req coord.CatalogRequest) (coord.CatalogResponse, error) {
	return exchange(ctx, l, access{}, func(ctx context.Context, r coord.Replica) (coord.CatalogResponse, error) {
		return r.Catalog(ctx, req)
	})
}

func (l *link) CatalogSummary(ctx context.Context) (coord.CatalogSummary, error) {
	return exchange(ctx, l, access{}, func(ctx context.Context, r coord.Replica) (coord.CatalogSummary, error) {
		return r.CatalogSummary(ctx)
	})
}

func (l *link) OpenPromises(ctx context.Context, req coord.PromisesRequest) (coord.OpenPromises, error) {
	return exchange(ctx, l, access{}, func(ctx context.Context, r coord.Replica) (coord.OpenPromises, error) {
		return r.OpenPromises(ctx, req)
	})
}

// clonePosition returns a copy of a position, which a call may still read after its caller has left.
func clonePosition(p *coord.Position) *coord.Position {
	if p == nil {
		return nil
	}
	return new(*p)
}

func (l *link) Scan(ctx context.Context, req coord.ScanRequest) (coord.ScanPage, error) {
	req.After = clonePosition(req.After)
	return exchange(ctx, l, access{everything: true},
		func(ctx context.Context, r coord.Replica) (coord.ScanPage, error) { return r.Scan(ctx, req) })
}

func (l *link) List(ctx context.Context, req coord.ListRequest) (coord.ScanPage, error) {
	req.After = clonePosition(req.After)
	return exchange(ctx, l, access{everything: true},
		func(ctx context.Context, r coord.Replica) (coord.ScanPage, error) { return r.List(ctx, req) })
}

func (l *link) ClaimRange(ctx context.Context, req coord.ListRequest, claim coord.Claim) (coord.ScanPage, error) {
	req.After = clonePosition(req.After)
	return exchange(ctx, l, access{everything: true},
		func(ctx context.Context, r coord.Replica) (coord.ScanPage, error) {
			return r.ClaimRange(ctx, req, claim)
		})
}

func (l *link) FindGarbage(ctx context.Context, req coord.GarbageRequest) (coord.ScanPage, error) {
	req.After = clonePosition(req.After)
	return exchange(ctx, l, access{everything: true},
		func(ctx context.Context, r coord.Replica) (coord.ScanPage, error) { return r.FindGarbage(ctx, req) })
}

func (l *link) ExportSnapshot(ctx context.Context, req coord.SnapshotRequest) (coord.ScanPage, error) {
	req.After = clonePosition(req.After)
	// A snapshot has only synced data.
	return exchange(ctx, l, access{},
		func(ctx context.Context, r coord.Replica) (coord.ScanPage, error) { return r.ExportSnapshot(ctx, req) })
}

func (l *link) Journal(ctx context.Context, req coord.JournalRequest) ([]coord.JournalEntry, error) {
	return exchange(ctx, l, access{everything: true},
		func(ctx context.Context, r coord.Replica) ([]coord.JournalEntry, error) { return r.Journal(ctx, req) })
}

func (l *link) Incarnation(ctx context.Context, epoch, generation uint64) (uint64, error) {
	return exchange(ctx, l, access{everything: true},
		func(ctx context.Context, r coord.Replica) (uint64, error) {
			return r.Incarnation(ctx, epoch, generation)
		})
}

func (l *link) EndClaims(ctx context.Context, keyspace string, transaction coord.Since) error {
	_, err := exchange(ctx, l, access{everything: true}, func(ctx context.Context, r coord.Replica) (struct{}, error) {
		return struct{}{}, r.EndClaims(ctx, keyspace, transaction)
	})
	return err
}

func (l *link) Checksums(ctx context.Context, req coord.ChecksumRequest) ([]coord.SpanChecksums, error) {
	req.Spans = slices.Clone(req.Spans)
	return exchange(ctx, l, access{everything: true},
		func(ctx context.Context, r coord.Replica) ([]coord.SpanChecksums, error) {
			return r.Checksums(ctx, req)
		})
}

func (l *link) Changes(ctx context.Context, req coord.ChangesRequest) (coord.ChangesPage, error) {
	return exchange(ctx, l, access{everything: true},
		func(ctx context.Context, r coord.Replica) (coord.ChangesPage, error) {
			return r.Changes(ctx, req)
		})
}

func (l *link) Floors(
	ctx context.Context, epoch, generation uint64, raise []coord.LowWaterMark,
) ([]coord.LowWaterMark, error) {
	raise = slices.Clone(raise)
	return exchange(ctx, l, access{}, func(ctx context.Context, r coord.Replica) ([]coord.LowWaterMark, error) {
		return r.Floors(ctx, epoch, generation, raise)
	})
}

func (l *link) Advance(ctx context.Context, known, least uint64) (uint64, error) {
	return exchange(ctx, l, access{}, func(ctx context.Context, r coord.Replica) (uint64, error) {
		return r.Advance(ctx, known, least)
	})
}

func (l *link) Clear(ctx context.Context, below uint64, uuid string) (bool, error) {
	return exchange(ctx, l, access{everything: true}, func(ctx context.Context, r coord.Replica) (bool, error) {
		return r.Clear(ctx, below, uuid)
	})
}

func (l *link) Prune(ctx context.Context, req coord.PruneRequest) (coord.PruneResponse, error) {
	return exchange(ctx, l, access{}, func(ctx context.Context, r coord.Replica) (coord.PruneResponse, error) {
		return r.Prune(ctx, req)
	})
}

func (l *link) Discard(ctx context.Context, epoch uint64, spans []ring.Span) error {
	_, err := exchange(ctx, l, access{everything: true}, func(ctx context.Context, r coord.Replica) (struct{}, error) {
		return struct{}{}, r.Discard(ctx, epoch, spans)
	})
	return err
}

func (l *link) Erase(ctx context.Context, req coord.EraseRequest) (coord.EraseResponse, error) {
	return exchange(ctx, l, access{}, func(ctx context.Context, r coord.Replica) (coord.EraseResponse, error) {
		return r.Erase(ctx, req)
	})
}

func (l *link) Forget(ctx context.Context, req coord.ForgetRequest) (coord.ForgetResponse, error) {
	return exchange(ctx, l, access{}, func(ctx context.Context, r coord.Replica) (coord.ForgetResponse, error) {
		return r.Forget(ctx, req)
	})
}

func (l *link) Hold(ctx context.Context, req coord.HoldRequest) (coord.Moment, error) {
	return exchange(ctx, l, access{}, func(ctx context.Context, r coord.Replica) (coord.Moment, error) {
		return r.Hold(ctx, req)
	})
}

func (l *link) Release(ctx context.Context, id coord.SnapshotID, base coord.NodeMark) (coord.Delta, error) {
	l.route.cluster.network.releases.LoadOrStore(id, l.route.cluster.Now())
	return exchange(ctx, l, access{}, func(ctx context.Context, r coord.Replica) (coord.Delta, error) {
		return r.Release(ctx, id, base)
	})
}

func (l *link) CloseSnapshot(ctx context.Context, mark coord.NodeMark, remember bool) error {
	_, err := exchange(ctx, l, access{}, func(ctx context.Context, r coord.Replica) (struct{}, error) {
		return struct{}{}, r.CloseSnapshot(ctx, mark, remember)
	})
	return err
}
