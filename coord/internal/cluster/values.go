package cluster

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// valuePlan says which nodes send values with one page of a scan. The heads of all nodes decide which version of a
// key counts, and any single holder of that version can supply the value.
//
// If every scanned node has every key, one node sends all values. Otherwise no node knows which values it should send.
// Each then sends only the values that cost less than a further call, and MemberScan.FetchValues gets the others.
type valuePlan struct {
	source *Peer // source is the node that sends all values, or nil.
	others coord.ValueFilter
	began  time.Time
}

// planValues returns the plan for a page. ranked is the result of MemberScan.ranked.
func (s *MemberScan) planValues(req *coord.ListRequest, ranked []*Peer) valuePlan {
	switch {
	case req.ValueBytes == 0 || !req.Brief || s.scope.rf == 1:
		return valuePlan{others: coord.AllValues}
	case ranked != nil:
		return valuePlan{source: ranked[0], others: coord.NoValues, began: time.Now()}
	}
	return valuePlan{others: coord.CheapValues}
}

func (v valuePlan) filterOf(p *Peer) coord.ValueFilter {
	if p == v.source {
		return coord.AllValues
	}
	return v.others
}

// awaitsSource reports whether the source deserves more time. It has more to read than the nodes that have responded.
func (v valuePlan) awaitsSource(responded []*Peer) bool {
	return v.source != nil && !slices.Contains(responded, v.source) && time.Since(v.began) < protocol.SilentAfter
}

// noteValues makes later pages avoid a node that was silent when it was asked for values.
func (p *Peer) noteValues(err error) {
	if errors.Is(err, ErrSilent) {
		p.values.Note(protocol.RequestStragglerWait)
	}
}

// promptForPages is the latency up to which all nodes count as equally fast for a scan.
const promptForPages = protocol.SilentAfter / 2

// rankSources sorts the replicas of a key, and puts first the one that is best asked for values.
func rankSources(peers []*Peer) {
	var down [protocol.MaxTargets]error
	// The nodes' load matters more for a page than a few milliseconds do, so only a much slower node is passed over.
	best := BestMeans(peers)
	best.all = max(best.all, int64(promptForPages))
	best.far = max(best.far, int64(promptForPages))
	rankBeside(best, peers, peers[0].clock.Now(), coord.One, down[:len(peers)])

	prompt := func(p *Peer) bool {
		return p.Unavailable() == nil && !p.degraded() && p.values.Waited() == 0 && p.queries.Waited() == 0
	}
	if i := slices.IndexFunc(peers, prompt); i > 0 {
		peers[0], peers[i] = peers[i], peers[0]
	}
}

// LacksShortValue reports whether the newest version has a value that a scan could have included, but has not.
func (k *FoundKey) LacksShortValue() bool {
	return !k.Valued && k.Sized && k.Size <= coord.ShortValueBytes
}

// fetchWindow is how many values FetchValues asks for at once.
const fetchWindow = 256

// FetchValues reads the short value of each key's newest version from one of its holders. The transport sends the calls
// for a node in batches. A key stays without a value if it has changed meanwhile, or if all its holders fail.
func (s *MemberScan) FetchValues(ctx context.Context, keys []*FoundKey) {
	var failed []*Peer
	for window := range slices.Chunk(keys, fetchWindow) {
		for len(window) > 0 && ctx.Err() == nil {
			keysOf := s.assignSources(window, failed)
			peers := slices.Collect(maps.Keys(keysOf))
			_, errs := AskEnough(ctx, peers, AtLeast(0), protocol.RequestStragglerWait,
				func(ctx context.Context, p *Peer) (struct{}, error) {
					return struct{}{}, s.fetchFrom(ctx, p, keysOf[p])
				})

			// Only the keys of failed nodes are tried again, and not on those nodes, so the loop ends.
			window = nil
			for i, p := range peers {
				if errs[i] != nil {
					p.noteValues(errs[i])
					failed = append(failed, p)
					window = append(window, keysOf[p]...)
				}
			}
		}
	}
}

// assignSources chooses a holder for each key without a value. It prefers the replica that a read of the key would ask,
// whose cache most likely has the value.
func (s *MemberScan) assignSources(keys []*FoundKey, failed []*Peer) map[*Peer][]*FoundKey {
	keysOf := map[*Peer][]*FoundKey{}
	for _, key := range keys {
		holders := slices.DeleteFunc(s.View.Natural(key.Token, s.scope.rf), func(p *Peer) bool {
			return !slices.Contains(key.Holders, p) || slices.Contains(failed, p)
		})
		if !key.Valued && len(holders) > 0 {
			rankSources(holders)
			keysOf[holders[0]] = append(keysOf[holders[0]], key)
		}
	}
	return keysOf
}

// finishedCalls receives calls. It has room for all of them, because a call may end after its caller has left.
type finishedCalls chan *coord.Call

// Done implements coord.Caller.
func (f finishedCalls) Done(call *coord.Call) { f <- call }

// fetchFrom gives keys the values that one node holds for their newest versions. The error is that of any failed call.
func (s *MemberScan) fetchFrom(ctx context.Context, p *Peer, keys []*FoundKey) (err error) {
	calls := make([]coord.Call, len(keys))
	finished := make(finishedCalls, len(keys))
	for i, key := range keys {
		calls[i] = s.View.Call(p, coord.CallRead, key.Position)
		calls[i].MaxValue = coord.ShortValueBytes
		calls[i].Caller = finished
		p.Replica.Do(&calls[i])
	}
	for range calls {
		select {
		case <-finished:
		case <-ctx.Done():
			return ctx.Err()
		}
	}

	for i, key := range keys {
		held := &calls[i].Held
		switch {
		case calls[i].Err != nil:
			err = calls[i].Err
		case held.Head.Compare(&key.Newest) == 0 && len(held.Value) == int(key.Size):
			// Any other version may be uncommitted. The size differs if the node has dropped an expired value.
			key.Value = held.Value
			key.Valued = true
		}
	}
	return err
}
