package txn

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
)

const (
	// maxRecords limits a coordinator's transaction records for one tenant. Further transactions wait.
	maxRecords = 256
	// maxSpares is the size from which a pool grows only on demand.
	maxSpares = 3 * targetBatches
	// quarantineTime is how long a transaction record is not reused after an operation on it has failed.
	quarantineTime = time.Minute
	// poolLifetime is how long a tenant's unused pool of transaction records is kept.
	// ResolveAbandoned deletes the records later.
	poolLifetime = coord.RecordLifetime / 4
)

// record is an internal key in which transactions commit, one after another. Reusing the key avoids a tombstone for
// each transaction. The transaction that has taken a record from the pool owns the record.
type record struct {
	// These fields never change.
	pool              *pool
	tenant, name, key string
	owner             string // owner is the coordinator's name when the record was made.
	number            int    // number tells apart the records of a pool.

	recordUse

	// These fields outlast an attempt.
	home     cluster.Home        // home is where the name was meant to lie when it was last checked.
	change   coord.ChangeID      // change is the version that the last opening has stored.
	finished coord.TransactionID // finished is the last transaction that committed here and was fully applied.
	failure  error               // failure is why the record is out of use: no quorum, or an unapplied commit.
	failedAt time.Time           // failedAt is when the record was taken out of use.
}

// recordUse is the state of a transaction record that belongs to one attempt, the current or the next one.
type recordUse struct {
	id   coord.TransactionID
	open bool        // open is set once the stored record shows that transaction id is in progress.
	lock *coord.Lock // lock is what the attempt sets on its keys, or nil before the attempt.
}

// renew gives the transaction record a new random transaction id, for the next attempt.
func (r *record) renew() {
	r.recordUse = recordUse{}
	rand.Read(r.id[:])
}

// pool holds the reusable transaction records of one tenant.
type pool struct {
	slots       chan struct{} // slots is a semaphore that counts the transaction records in use.
	ready       []*record
	quarantined []*record // quarantined holds the transaction records that have failed, oldest first.
	made        int
	users       int // users counts the transactions that have a transaction record or wait for one.
	used        time.Time
	troubledAt  time.Time // troubledAt is when a record last failed, or a node of the own group was last seen down.
}

// pools holds a coordinator's reusable transaction records, by tenant.
type pools struct {
	mu       sync.Mutex
	byTenant map[string]*pool
	pruned   time.Time
}

// take returns a transaction record of the tenant, and waits if all records are in use. A new record has no name yet.
// degraded says that a node of the coordinator's group is down.
//
// If scatter is set, the record must not prefer that group, or transactions on other groups would depend on it. That
// lasts for quarantineTime after any trouble, so that a node which comes and goes does not keep renaming the records.
func (ps *pools) take(ctx context.Context, tenant string, degraded bool) (_ *record, scatter bool, _ error) {
	p := ps.join(tenant)
	select {
	case p.slots <- struct{}{}:
	case <-ctx.Done():
		ps.mu.Lock()
		defer ps.mu.Unlock()
		p.users-- // This undoes join, because a pool with users is never dropped.
		return nil, false, cluster.AbandonError(ctx)
	}

	ps.mu.Lock()
	defer ps.mu.Unlock()
	if degraded {
		p.troubledAt = time.Now()
	}
	r := p.next()
	r.failure = nil // A record from the quarantine gets another chance.
	return r, time.Since(p.troubledAt) < quarantineTime, nil
}

// next removes a record from the pool, or returns a new one without a name. The caller holds pools.mu and
// one of the pool's slots.
func (p *pool) next() *record {
	if last := len(p.ready) - 1; last >= 0 {
		r := p.ready[last]
		p.ready = p.ready[:last]
		return r
	}

	if len(p.quarantined) > 0 {
		// A record that has just failed would probably fail again, so a new one is better while the pool may grow.
		oldest := p.quarantined[0]
		if p.made == maxRecords || time.Since(oldest.failedAt) > quarantineTime {
			p.quarantined = p.quarantined[1:]
			return oldest
		}
	}

	r := &record{pool: p, number: p.made}
	p.made++
	return r
}

// needsSpare reports whether the next transaction would have to open a record, and the pool is still small.
func (ps *pools) needsSpare(p *pool) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return len(p.ready) == 0 && p.made < maxSpares
}

// join returns a tenant's pool, and counts the caller as a user. From time to time, it also drops the unused pools.
func (ps *pools) join(tenant string) *pool {
	ps.mu.Lock()
	defer ps.mu.Unlock()

	now := time.Now()
	if now.Sub(ps.pruned) > poolLifetime {
		maps.DeleteFunc(ps.byTenant, func(_ string, p *pool) bool {
			return p.users == 0 && now.Sub(p.used) > poolLifetime
		})
		ps.pruned = now
	}

	p := ps.byTenant[tenant]
	if p == nil {
		p = &pool{slots: make(chan struct{}, maxRecords)}
		ps.byTenant[strings.Clone(tenant)] = p
	}
	p.users++
	p.used = now
	return p
}

// put returns a transaction record to the pool. Requests for a tenant that does not exist leave no pool behind.
func (ps *pools) put(r *record) {
	ps.mu.Lock()
	defer ps.mu.Unlock()

	p := r.pool
	if r.failure != nil {
		r.failedAt = time.Now()
		p.quarantined = append(p.quarantined, r)
		p.troubledAt = r.failedAt
	} else {
		p.ready = append(p.ready, r)
	}

	p.users--
	if p.users == 0 && errors.Is(r.failure, coord.ErrTenantNotFound) {
		delete(ps.byTenant, r.tenant)
	}
	<-p.slots
}
