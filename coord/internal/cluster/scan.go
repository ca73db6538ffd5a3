package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// ScanResponse is one node's response to a scan that several nodes were asked for.
type ScanResponse struct {
	Peer *Peer
	Page coord.ScanPage
}

// ScanAll asks nodes for the same page of a scan, and returns the responses and the joined errors of the other
// nodes. ScanAll serves background work, and waits for silent nodes only until enough nodes have responded.
func ScanAll(
	ctx context.Context, v *View, peers []*Peer, enough Enough, req coord.Request[coord.ScanPage],
) (responses []ScanResponse, failure error) {
	return ScanEach(ctx, peers, enough, func(ctx context.Context, p *Peer) (coord.ScanPage, error) {
		return Ask(ctx, v, p, req)
	})
}

// ScanEach is like ScanAll, but gets each node's page from ask, which is called concurrently.
func ScanEach(
	ctx context.Context, peers []*Peer, enough Enough, ask func(context.Context, *Peer) (coord.ScanPage, error),
) (responses []ScanResponse, failure error) {
	pages, errs := AskInBackground(ctx, peers, enough, ask)
	for i, p := range peers {
		if errs[i] == nil {
			responses = append(responses, ScanResponse{p, pages[i]})
		} else {
			failure = errors.Join(failure, fmt.Errorf("scan storage node %s: %w", p.Node.ID, errs[i]))
		}
	}
	return responses, failure
}

// AskInBackground is AskEnough with the time limits of background work.
func AskInBackground[T any](
	ctx context.Context, peers []*Peer, enough Enough, ask func(context.Context, *Peer) (T, error),
) (responses []T, errs []error) {
	ctx, cancel := context.WithTimeout(ctx, BackgroundTimeout)
	defer cancel()
	return AskEnough(ctx, peers, enough, protocol.MaintenanceStragglerWait, ask)
}

// FoundKey is a key in the responses to a scan.
type FoundKey struct {
	coord.Position
	Newest  coord.Head
	Value   []byte // Value belongs to Newest, and is valid if Valued is set.
	Valued  bool
	Decided bool    // Decided is set if all Holders report coord.ScanItem.Decided.
	Holders []*Peer // Holders are the nodes that responded with the newest version.

	Size       int32 // Size is the length of the value of Newest, and is valid if Sized is set.
	Sized      bool
	EndsFolder bool // EndsFolder is set if any node may have left out the further keys of this key's folder.

	partlyHidden bool   // partlyHidden is set if the key may have lacked a majority because a node has skipped it.
	deciders     uint64 // deciders has bit i set if Holders[i] reports coord.ScanItem.Decided.
}

// MergeScans merges the responses to one scan by token (see MergeInOrder).
func MergeScans(responses []ScanResponse) (found []FoundKey, next *coord.Position) {
	return MergeInOrder(coord.ByToken, responses)
}

// MergeInOrder merges the responses to one scan, up to the last position that all responses cover.
// The scan continues after next, or is complete if next is nil.
func MergeInOrder(order coord.Order, responses []ScanResponse) (found []FoundKey, next *coord.Position) {
	// Beyond the end of the shortest page, a key would seem to be missing from that page's node.
	at := make([]int, len(responses))
	longest := 0
	for i := range responses {
		longest = max(longest, len(responses[i].Page.Items))
		if n := responses[i].Page.Next; n != nil && (next == nil || order.Compare(*n, *next) < 0) {
			next = n
		}
	}

	found = make([]FoundKey, 0, longest)
	var holders []*Peer // The Holders of many keys share one allocation.
	width := min(len(responses), protocol.MaxTargets)
	for {
		var least *coord.Position
		for i := range responses {
			if items := responses[i].Page.Items; at[i] < len(items) {
				if p := &items[at[i]].Position; least == nil || order.Compare(*p, *least) < 0 {
					least = p
				}
			}
		}
		if least == nil || (next != nil && order.Compare(*least, *next) > 0) {
			return found, next
		}

		if len(holders) == 0 {
			holders = make([]*Peer, width*longest)
		}
		found = append(found, FoundKey{Position: *least, Holders: holders[:0:width]})
		holders = holders[width:]
		k := &found[len(found)-1]
		for i := range responses {
			if items := responses[i].Page.Items; at[i] < len(items) && items[at[i]].Position == k.Position {
				k.Add(&items[at[i]], responses[i].Peer)
				at[i]++
			}
		}
	}
}

// Add merges one node's version of the key into k. Only some replicas may have dropped the bytes of an expired
// value, so the version's metadata (coord.Head) and the value are taken from the same replica.
func (k *FoundKey) Add(item *coord.ScanItem, p *Peer) {
	order := item.Head.Compare(&k.Newest)
	if order > 0 {
		k.Holders = k.Holders[:0]
		k.deciders = 0
	}
	if order > 0 || (order == 0 && item.Sized && !item.Head.Stripped) {
		k.Size = item.Size
		k.Sized = item.Sized
	}
	k.EndsFolder = k.EndsFolder || item.EndsFolder
	if order > 0 || (order == 0 && item.Valued && (!k.Valued || item.Head.Stripped)) {
		k.Newest = item.Head
		k.Value = item.Value
		k.Valued = item.Valued
	}
	if order >= 0 {
		k.Decided = item.Decided && (k.Decided || len(k.Holders) == 0)
		if item.Decided {
			k.deciders |= 1 << len(k.Holders)
		}
		k.Holders = append(k.Holders, p)
	}
}

// Committed reports whether the scan shows that the newest version cannot disappear any more. Otherwise the
// version may belong to a failed write, and only a quorum read decides. A key that is moving also needs a majority
// of the future replicas, which the version might otherwise never reach.
func (k *FoundKey) Committed(v *View, t *coord.Tenant) bool {
	var where Placement
	v.Place(&where, t.Keyspace, k.Token, t.ReplicationFactor)
	return where.IsMajority(k.Holders) && where.IsNextMajority(k.Holders)
}

// DecidedByQuorum reports whether a quorum holds the newest version, and knows of no unfinished change of the key.
// A read of that quorum would trust the version's expiry, so the warnings of further replicas do not matter.
func (k *FoundKey) DecidedByQuorum(v *View, t *coord.Tenant) bool {
	deciders := make([]*Peer, 0, protocol.MaxTargets)
	for i, p := range k.Holders {
		if k.deciders&(1<<i) != 0 {
			deciders = append(deciders, p)
		}
	}

	var where Placement
	v.Place(&where, t.Keyspace, k.Token, t.ReplicationFactor)
	return where.IsMajority(deciders) && where.IsNextMajority(deciders)
}

// Lacking reports whether any of the peers lacks the newest version of the key, or did not respond.
func (k *FoundKey) Lacking(peers []*Peer) bool {
	return Common(peers, k.Holders) < len(peers)
}

const (
	// BackgroundTimeout limits one call of background work on a store or node.
	BackgroundTimeout = 5 * time.Second
	// ScanPage is the number of keys in a page of a background scan.
	ScanPage = 512
	// ScanValueBytes limits the values in such a page.
	ScanValueBytes = 1 << 20
)

// MostRead returns the highest number of bytes that one node has read for its response.
func MostRead(responses []ScanResponse) (bytes int64) {
	for i := range responses {
		bytes = max(bytes, responses[i].Page.ReadBytes)
	}
	return bytes
}

// Responders returns the nodes that have sent the responses.
func Responders(responses []ScanResponse) (peers []*Peer) {
	for _, r := range responses {
		peers = append(peers, r.Peer)
	}
	return peers
}
