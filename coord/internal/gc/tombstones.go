package gc

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

// unlockTimeout limits how long Collect waits for the locks of one page.
const unlockTimeout = time.Minute

// oldest finds the earliest deletion or expiry among the tombstones and expired values that a collection leaves.
type oldest struct{ death *time.Time }

// note updates o.death from the scanned items of a page, up to position next and except the items in removed.
func (o *oldest) note(page *coord.ScanPage, next *coord.Position, removed map[coord.Position]bool) {
	age := page.OldestUnlisted
	for i := range page.Items {
		if item := &page.Items[i]; !removed[item.Position] && (next == nil || item.Position.Compare(*next) <= 0) {
			age = max(age, item.Dead)
		}
	}
	if death := time.Now().Add(-age); age > 0 && (o.death == nil || death.Before(*o.death)) {
		o.death = &death
	}
}

// pageWork is what a collection does with the keys of one page.
type pageWork struct {
	drops     map[*cluster.Peer][]coord.ScanItem
	dropped   map[coord.Position]bool // dropped has the keys in drops.
	ended     []coord.Position        // ended has the leases and receipts that get a tombstone.
	abandoned []cluster.FoundKey      // abandoned has locks and the records of transactions.
}

// collectPage removes the garbage in the replicas' responses to one scan.
// It returns the position after which the scan continues, or nil.
func (c *collection) collectPage(
	ctx context.Context, replicas []*cluster.Peer, responses []cluster.ScanResponse,
) (*coord.Position, error) {
	k := c.collector
	found, next := cluster.MergeScans(responses)
	work, err := c.classify(ctx, replicas, found)
	if err != nil {
		return nil, err
	}

	complete, err := c.drop(ctx, &work)
	if err != nil {
		return nil, err
	}
	// After a partial drop, some replica may still have each version, so all count towards the age of garbage.
	if !complete {
		clear(work.dropped)
	}
	c.mu.Lock()
	for i := range responses {
		c.left.note(&responses[i].Page, next, work.dropped)
	}
	c.mu.Unlock()

	// These failures concern single keys, and must not keep the rest of the ring from being collected.
	c.report(ctx, "delete ended leases and receipts", k.deleteEnded(ctx, work.ended))
	c.report(ctx, "end abandoned transactions", k.resolver.ResolveAbandoned(ctx, work.abandoned))
	if !c.awaitsLocks {
		return next, nil
	}
	ctx, cancel := context.WithTimeout(ctx, unlockTimeout)
	defer cancel()
	return next, k.resolver.AwaitUnlocked(ctx, work.abandoned)
}

// classify decides what happens to each key of a page.
func (c *collection) classify(
	ctx context.Context, replicas []*cluster.Peer, found []cluster.FoundKey,
) (pageWork, error) {
	work := pageWork{drops: map[*cluster.Peer][]coord.ScanItem{}, dropped: map[coord.Position]bool{}}

	// During a migration, nodes beyond the scanned replicas may hold the value that a tombstone hides. Without the
	// store, a drop cannot be recorded in the disks' generations.
	mayDrop := c.view.Migration == nil && !c.cluster.StoreDown()
	for i := range found {
		key := &found[i]
		tenant, err := c.cluster.Tenants.OfKeyspace(ctx, c.view, key.Keyspace)
		if err != nil {
			return pageWork{}, err
		}
		if tenant == nil || tenant.Unrecorded {
			// The replication factor is unknown, and so is whether all replicas have the version.
			continue
		}

		natural := cluster.First(replicas, tenant.ReplicationFactor)
		allAgree := len(natural) == tenant.ReplicationFactor && collectable(key, natural)
		droppable := mayDrop && allAgree && c.writable(natural)
		isLease := coord.IsLeaseKey(key.Key) && !key.Newest.Tombstone
		isRecord := coord.IsRecordKey(key.Key) && !key.Newest.Tombstone

		switch {
		case key.Newest.Lock != nil || isRecord:
			// The transaction may have committed a change, which a drop would lose.
			work.abandoned = append(work.abandoned, *key)
		case isLease || (!droppable && coord.EndsByAge(key.Key, &key.Newest)):
			// A version that only a minority lists may have been renewed on the others.
			if cluster.Common(natural, key.Holders) >= coord.Majority(tenant.ReplicationFactor) {
				work.ended = append(work.ended, key.Position)
			}
		case droppable:
			if err := checkDroppable(key); err != nil {
				return pageWork{}, c.cluster.Violated(err)
			}
			for _, p := range natural {
				work.drops[p] = append(work.drops[p], coord.ScanItem{Position: key.Position, Head: key.Newest})
			}
			work.dropped[key.Position] = true
		}
	}
	return work, nil
}

// drop removes versions from all their nodes side by side, and reports whether every node has done so.
func (c *collection) drop(ctx context.Context, work *pageWork) (complete bool, err error) {
	peers := slices.Collect(maps.Keys(work.drops))
	if len(peers) == 0 {
		return true, nil
	}

	// A snapshot of a disk could revive keys whose tombstones are dropped, so the disks' counters rise first.
	// A majority must have the counters, or a coordinator that starts from the nodes could miss them.
	if !c.raiseGenerations(ctx, peers) {
		return false, nil
	}
	bounded, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	if err := c.cluster.Catalog().Replicate(bounded, ""); err != nil {
		return false, err
	}

	c.collector.collected.Add(int64(len(work.dropped)))
	_, errs := cluster.AskEach(peers, func(p *cluster.Peer) (struct{}, error) {
		return struct{}{}, c.view.DropAll(ctx, p, work.drops[p])
	})
	for i, p := range peers {
		c.noteWrite(ctx, p, errs[i])
	}
	return cmp.Or(errs...) == nil, nil
}

// raiseGenerations raises the counters of the peers' disks if they are due, and reports whether that has succeeded.
func (c *collection) raiseGenerations(ctx context.Context, peers []*cluster.Peer) bool {
	c.raising <- struct{}{}
	defer func() { <-c.raising }()
	if !c.writable(peers) {
		return false // A node has failed in another range meanwhile.
	}
	err := c.cluster.RaiseDueGenerations(ctx, slices.Clone(peers))
	if err == nil {
		return true
	}
	c.report(ctx, "collect tombstones", err)

	// Only the nodes that have failed are still due, so asking each one alone tells them from the others.
	for _, p := range peers {
		c.noteWrite(ctx, p, c.cluster.RaiseDueGenerations(ctx, []*cluster.Peer{p}))
	}
	return false
}

// checkDroppable returns a coord.ErrInvariant if the nodes have listed as garbage a value that never ends. Whether an
// expiry has passed is for the nodes' clocks to say.
func checkDroppable(k *cluster.FoundKey) error {
	if h := &k.Newest; !h.Tombstone && h.Expires == 0 && !coord.EndsByAge(k.Key, h) {
		return coord.Invariant("the live version %d at token %d of keyspace %q is listed as garbage",
			h.Timestamp, k.Token, k.Keyspace)
	}
	return nil
}

// collectable reports whether a tombstone or expired value can be dropped. Every replica of the key must have
// returned exactly this version from the scan, which lists only versions held for the grace period.
func collectable(k *cluster.FoundKey, natural []*cluster.Peer) bool {
	return !k.Lacking(natural)
}
