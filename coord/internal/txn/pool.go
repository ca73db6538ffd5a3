package txn

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"strconv"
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
	maxSpares = 3 * usualGroups
	// restTime is how long a transaction record is not reused after an operation on it has failed.
	restTime = time.Minute
	// poolLifetime is how long a tenant's unused pool of transaction records is kept. Sweep deletes the records later.
	poolLifetime = coord.RecordLifetime / 4
)

// record is an internal key in which transactions commit, one after another. Reusing the key avoids a tombstone for
// each transaction. The transaction that has taken a record from the pool owns the record.
type record struct {
	pool              *pool
	tenant, name, key string
	owner             string // owner is the coordinator's name when the record was made.
	number            int    // number tells apart the records of a pool.

	id       coord.TransactionID // id identifies the current or next transaction attempt that uses the record.
	open     bool                // open is set if the stored transaction record (version r.change) shows r.id in progress.
	change   coord.ChangeID
	lock     *coord.Lock         // lock is the lock that the transaction now using this record sets on its keys.
	finished coord.TransactionID // finished is the last transaction that committed in this record and was fully applied.
	failure  error               // failure is why this transaction record is out of use: no quorum, or an unapplied commit.
	rests    time.Time           // rests is when this transaction record was taken out of use after a failure.
}

// renew gives the transaction record a new random transaction id, for the next attempt.
func (r *record) renew() {
	rand.Read(r.id[:])
	r.open, r.lock = false, nil
}

// pool holds the reusable transaction records of one tenant.
type pool struct {
	places  chan struct{} // places is a semaphore that counts the transaction records in use.
	ready   []*record
	resting []*record // resting holds the transaction records set aside after a failure, oldest first.
	made    int
	users   int // users counts the transactions that have a transaction record or wait for one.
	used    time.Time
}

// pools holds a coordinator's reusable transaction records, by tenant.
type pools struct {
	mu       sync.Mutex
	byTenant map[string]*pool
	pruned   time.Time
}

// take returns a transaction record of the tenant, and waits if all records are in use.
func (ps *pools) take(ctx context.Context, tenant string, nodeID func() string) (*record, error) {
	p := ps.join(tenant)
	select {
	case p.places <- struct{}{}:
	case <-ctx.Done():
		ps.mu.Lock()
		defer ps.mu.Unlock()
		p.users--
		return nil, cluster.AbandonError(ctx)
	}
	ps.mu.Lock()
	defer ps.mu.Unlock()
	var r *record
	switch last := len(p.ready) - 1; {
	case last >= 0:
		r, p.ready = p.ready[last], p.ready[:last]
	case len(p.resting) > 0 && (p.made == maxRecords || time.Since(p.resting[0].rests) > restTime):
		r, p.resting = p.resting[0], p.resting[1:]
	default:
		r = &record{number: p.made}
		p.made++
	}
	// Another process may have taken this coordinator's former name. Sharing its records would be safe, but the two
	// would abort each other's transactions. So the former record is left to Sweep.
	if owner := nodeID(); r.pool == nil || r.owner != owner {
		name := owner + "/" + strconv.Itoa(r.number)
		r = &record{
			pool: p, tenant: strings.Clone(tenant), name: name, key: coord.RecordKey(name),
			owner: owner, number: r.number,
		}
		r.renew()
	}
	r.failure = nil
	return r, nil
}

// needsSpare reports whether the next transaction would have to open a record, and the pool is still small.
func (ps *pools) needsSpare(p *pool) bool {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return len(p.ready) == 0 && p.made < maxSpares
}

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
		p = &pool{places: make(chan struct{}, maxRecords)}
		ps.byTenant[strings.Clone(tenant)] = p
	}
	p.users, p.used = p.users+1, now
	return p
}

// put returns a transaction record to the pool. Requests for a tenant that does not exist leave no pool behind.
func (ps *pools) put(r *record) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	p := r.pool
	if r.failure != nil {
		r.rests, p.resting = time.Now(), append(p.resting, r)
	} else {
		p.ready = append(p.ready, r)
	}
	if p.users--; p.users == 0 && errors.Is(r.failure, coord.ErrTenantNotFound) {
		delete(ps.byTenant, r.tenant)
	}
	<-p.places
}
