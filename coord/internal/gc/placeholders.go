package gc

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/ring"
)

const (
	// placeholderDelay lets the unlock reach the last replica, and lets the reads end that have waited for the lock.
	// Such a read would copy the placeholder back to a replica that has dropped it.
	placeholderDelay = time.Second
	// maxPlaceholders limits the keys that wait in one coordinator.
	maxPlaceholders = 1 << 14
	// placeholderWindow limits the keys that are dropped at once.
	placeholderWindow = 32
)

// Placeholders drops the placeholders (see coord.IsPlaceholder) that this coordinator's transactions leave, a few
// seconds after the unlock. Each key is tried once, and the Collector drops what remains.
// Placeholders is safe for concurrent use.
type Placeholders struct {
	cluster *cluster.Cluster
	grace   time.Duration
	waiting chan placeholder
}

type placeholder struct {
	tenant, key string
	due         time.Time
}

// NewPlaceholders returns a Placeholders. tombstoneGrace is Options.TombstoneGrace.
func NewPlaceholders(c *cluster.Cluster, tombstoneGrace time.Duration) *Placeholders {
	return &Placeholders{cluster: c, grace: tombstoneGrace, waiting: make(chan placeholder, maxPlaceholders)}
}

// Add notes a key that may hold a placeholder now. Add never blocks.
func (p *Placeholders) Add(tenant, key string) {
	select {
	case p.waiting <- placeholder{strings.Clone(tenant), strings.Clone(key), time.Now().Add(placeholderDelay)}:
	default: // The Collector finds the placeholder later.
	}
}

// Run drops placeholders until ctx ends.
func (p *Placeholders) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	slots := make(chan struct{}, placeholderWindow)

	for {
		var next placeholder
		select {
		case next = <-p.waiting:
		case <-ctx.Done():
			return
		}
		if !backoff.Sleep(ctx, time.Until(next.due)) {
			return
		}

		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			p.cluster.Report(ctx, "drop a placeholder", p.drop(ctx, next))
		})
	}
}

// drop removes a key from its replicas if all of them hold the same placeholder.
func (p *Placeholders) drop(ctx context.Context, noted placeholder) error {
	v, tenant, err := p.cluster.Tenants.Await(ctx, noted.tenant, time.Now().Add(cluster.BackgroundTimeout))
	if errors.Is(err, coord.ErrTenantNotFound) {
		return nil
	}
	if err != nil {
		return err
	}

	// During a migration, further nodes may hold a failed write that the placeholder hides.
	if v.Migration != nil {
		return nil
	}
	token := tenant.Token(noted.key)
	replicas := v.Natural(token, tenant.ReplicationFactor)
	if slices.ContainsFunc(replicas, func(peer *cluster.Peer) bool { return peer.Unavailable() != nil }) {
		return nil
	}

	// The nodes say what is garbage, because only they know whether a backup may hold an earlier version of the key.
	responses, _ := cluster.ScanAll(ctx, v, replicas, cluster.AtLeast(1), coord.GarbageRequest{
		Span:     ring.Span{First: token, Last: token},
		Keyspace: tenant.Keyspace, Prefix: noted.key, Limit: 1, DeadFor: p.grace,
	})
	found, _ := cluster.MergeScans(responses)
	if len(found) == 0 {
		return nil
	}
	key := &found[0]
	if !coord.IsPlaceholder(key.Key, &key.Newest) || !collectable(key, replicas) {
		return nil
	}

	item := []coord.ScanItem{{Position: key.Position, Head: key.Newest}}
	_, errs := cluster.AskEach(replicas, func(peer *cluster.Peer) (struct{}, error) {
		return struct{}{}, v.DropAll(ctx, peer, item)
	})
	return errors.Join(errs...)
}
