package cluster_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// narrowLink carries one value at a time, so that each takes valueTime. All nodes share it.
type narrowLink struct {
	valueTime time.Duration
	fetches   atomic.Int64

	mu     sync.Mutex
	freeAt time.Time
}

func (l *narrowLink) carry(values int) {
	l.mu.Lock()
	if l.freeAt.Before(time.Now()) {
		l.freeAt = time.Now()
	}
	l.freeAt = l.freeAt.Add(time.Duration(values) * l.valueTime)
	arrival := l.freeAt
	l.mu.Unlock()
	time.Sleep(time.Until(arrival))
}

// behindLink is a wrapper for Intercept whose reads and recoveries use a narrowLink.
type behindLink struct {
	coord.Replica
	link *narrowLink
}

func (n behindLink) Do(call *coord.Call) {
	switch call.Kind {
	case coord.CallRead:
		n.link.fetches.Add(1)
		n.link.carry(1)
	case coord.CallAcceptKeys:
		n.link.carry(len(call.Round.Keys))
	}
	n.Replica.Do(call)
}

const photos = 16

// photo is too large to come with a promise.
var photo = strings.Repeat("p", coord.MaxRoundValueBytes+1)

// leaveStalePromise gives n1 a promise for keys that get large values on n2 and n3 afterwards. It then cuts n3 off, so
// that a recovery must bring all values from n2 to n1. That takes several write timeouts.
func leaveStalePromise(c *cluster.Cluster) (keys []string, link *narrowLink) {
	blockRecoveries(c)
	stale := c.Node("n1")
	round := &coord.Round{First: time.Now().UnixNano()}
	for i := range photos {
		key := fmt.Sprintf("photo/%02d", i)
		keys = append(keys, key)
		round.Keys = append(round.Keys, coord.RoundKey{Token: c.Token(key), Key: key})
	}
	ballot := coord.Head{Timestamp: round.First, Writer: coord.Writer{ID: "dead", Incarnation: 1}}
	doDirectly(c, stale, &coord.Call{
		Kind: coord.CallPrepareKeys, Keyspace: cluster.Tenant, Key: keys[0], Token: c.Token(keys[0]),
		Epoch: c.Topology().Epoch, Version: coord.Version{Head: ballot}, Round: round, Hold: coord.MinPromiseHold,
	})
	for _, key := range keys {
		c.Put(key, photo)
	}

	c.Node("n3").SetReach(cluster.Rejected)
	link = &narrowLink{valueTime: 500 * time.Millisecond}
	for _, n := range []*cluster.Node{stale, c.Node("n2")} {
		n.Intercept(behindLink{n.Store(), link})
	}
	return keys, link
}

// expectPhotosRecovered waits for the end of the promise. Rivals may have fetched a few values before they gave way.
func expectPhotosRecovered(c *cluster.Cluster, keys []string, link *narrowLink) {
	c.Until("the promise ends", func() bool { return openPromises(c) == 0 })
	if fetches := link.fetches.Load(); fetches >= 2*photos {
		c.Errorf("%d fetches for %d values", fetches, photos)
	}
	for _, key := range keys {
		expect(c, "n1 has a version of "+key, c.Node("n1").Head(key).Timestamp > 0, true)
	}
	expect(c, "the value is whole", c.Get(keys[photos-1]) == photo, true)
}

func TestPromises_SweepRecoversLargeValuesOverANarrowLink(t *testing.T) {
	scenario{quietly, func(c *cluster.Cluster) {
		keys, link := leaveStalePromise(c)
		expectPhotosRecovered(c, keys, link)
	}}.run(t)
}

func TestPromises_RivalsLeaveARecoveryOfLargeValuesAlone(t *testing.T) {
	scenario{quietly, func(c *cluster.Cluster) {
		keys, link := leaveStalePromise(c)
		for i, co := range c.Coordinators {
			c.Client(100*time.Millisecond, func() {
				write := coord.WriteRequest{Tenant: cluster.Tenant, Key: keys[i], Value: []byte("small")}
				_, _ = co.Engine().KV.Write(c.Context(), coord.Free{}, write) // It fails until the recovery has ended.
			})
		}
		expectPhotosRecovered(c, keys, link)
		c.Stop()
	}}.run(t)
}

// A backup and a migration wait for recoveries only for a few seconds.
func TestPromises_RecoveryOfLargeValuesOutlastsItsCaller(t *testing.T) {
	scenario{quietly, func(c *cluster.Cluster) {
		keys, link := leaveStalePromise(c)
		time.Sleep(coord.MinPromiseHold)
		e := c.Engine()
		tenant, err := e.Tenants.Tenant(c.Context(), cluster.Tenant)
		c.Must(err)

		ctx, cancel := context.WithTimeout(c.Context(), 10*time.Second)
		defer cancel()
		first := []coord.RoundKey{{Token: c.Token(keys[0]), Key: keys[0]}}
		expectError(c, "the wait", e.KV.Recover(ctx, e.Cluster.View(), &tenant, first), coord.ErrDeadlineExceeded)
		expectPhotosRecovered(c, keys, link)
	}}.run(t)
}
