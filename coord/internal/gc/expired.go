package gc

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

const (
	stripInterval = 5 * time.Second
	// minStripStep limits the rate of a node's steps. Writes run between the steps. A longer rest for their sake would
	// let them add expiring values faster than those are stripped.
	minStripStep = 20 * time.Millisecond
	// settleWindow limits the quorum reads in flight.
	settleWindow = 128
)

// stripAll periodically tells the nodes to drop the bytes of expired values, until ctx ends.
func (k *Collector) stripAll(ctx context.Context) {
	k.cluster.Repeat(ctx, stripInterval, "drop the bytes of expired values", k.stripOnce)
}

func (k *Collector) stripOnce(ctx context.Context) error {
	median, known := k.cluster.Clock.MedianWall()
	if !known {
		return nil
	}
	before := median.Add(-k.options.StripDelay).UnixNano()
	// A node that has not dropped all expired values by the timeout continues in the next periodic call.
	ctx, cancel := context.WithTimeout(ctx, stripInterval)
	defer cancel()
	// Errors are ignored: a node's status shows that the node is down or full, and the node logs other errors.
	s := &sweep{Collector: k, before: before, turn: semaphore.NewWeighted(1), settled: map[uint64]bool{}}
	_, errs := cluster.AskEach(k.cluster.View().AllPeers(), func(p *cluster.Peer) (coord.Done, error) {
		return coord.Done{}, s.strip(ctx, p)
	})

	finished := 0
	for _, err := range errs {
		if err == nil {
			finished++
		}
	}
	k.stripProgress.Store(new(float64(finished) / float64(max(len(errs), 1))))
	return nil
}

// sweep is one periodic call on all nodes.
type sweep struct {
	*Collector
	before int64

	turn    *semaphore.Weighted // turn guards settled, and lets the replicas of a key share one read.
	settled map[uint64]bool     // settled has the checksums of the versions whose keys were read.
}

// strip has one node drop the bytes of all values that are due.
func (s *sweep) strip(ctx context.Context, p *cluster.Peer) error {
	req := coord.StripRequest{Before: s.before}
	for {
		began := time.Now()
		result, err := cluster.AskAtAnyEpoch(ctx, p, req)
		if err != nil || !result.More {
			return err
		}
		if req.Settled, err = s.settle(ctx, result.Unsettled); err != nil {
			return err
		}
		backoff.Sleep(ctx, minStripStep-time.Since(began))
	}
}

// settle reads the keys of some expired versions at quorum, and returns the versions' checksums. Such a read commits
// either the expiry, or an extension that has reached only a minority.
func (s *sweep) settle(ctx context.Context, versions []coord.ExpiredVersion) (sums []uint64, _ error) {
	if len(versions) == 0 {
		return nil, nil
	}
	if err := s.turn.Acquire(ctx, 1); err != nil {
		return nil, err
	}
	defer s.turn.Release(1)

	v := s.cluster.View()
	var keys []kv.Key
	for _, expired := range versions {
		if expired.Expires > s.cluster.Clock.Wall().UnixNano() {
			return nil, errSlowClock
		}
		sums = append(sums, expired.Sum)
		tenant, err := s.cluster.Tenants.OfKeyspace(ctx, v, expired.Keyspace)
		if err != nil {
			return nil, err
		}
		if tenant != nil && !s.settled[expired.Sum] {
			keys = append(keys, kv.Key{Tenant: tenant, Name: expired.Key, Token: &expired.Token})
		}
	}

	for window := range slices.Chunk(keys, settleWindow) {
		if _, err := s.keys.ReadKeys(protocol.ModeRead, v, window); err != nil {
			return nil, fmt.Errorf("settle expiries: %w", err)
		}
	}
	for _, sum := range sums {
		s.settled[sum] = true
	}
	return sums, nil
}

var errSlowClock = errors.New("a value that the nodes find expired is still live by this coordinator's clock")
