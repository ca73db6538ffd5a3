package catalog

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// baseline identifies a set of tenant records that the store had, and a majority of the nodes has confirmed.
// The store, each node and memory can tell in which records they differ from that set. All other records are equal,
// so a comparison of the differences proves as much as a comparison of everything. A baseline is immutable.
type baseline struct {
	position coord.ChangePosition // position identifies the set to the store.
	checksum uint64               // checksum identifies the set to the nodes.
}

// errNoBaseline means that all records must be compared, because the store or a node cannot continue from a baseline.
var errNoBaseline = errors.New("the changes since the last comparison are unknown")

// maxLag is the number of changed records at which the baseline stops waiting for a node that lacks them.
const maxLag = 100

// baselineIntervals is after how many times Options.Interval everything is compared again. The store's log misses
// what is changed while its triggers are off, for example by the restore of a single table.
const baselineIntervals = 120

// compareChanges is like compare for everything, but reads only the changed records if it can.
func (c *Catalog) compareChanges(ctx context.Context, p timeouts) (*round, error) {
	if since, known := c.memory.recallChanges(); since != nil && c.fence.open() {
		r, err := c.converge(ctx, scope{since: since}, p, comparison{known: known})
		if !errors.Is(err, errNoBaseline) {
			return r, err
		}
	}
	return c.compare(ctx, everything, p)
}

// loadRecords reads the tenant records that s selects from the metadata store.
func (c *Catalog) loadRecords(ctx context.Context, s scope, stored *state) (err error) {
	if s.since != nil {
		return c.loadChanges(ctx, s.since, stored)
	}
	if s.all {
		// The position comes first, so that the next comparison finds what changes between the pages.
		latest, err := c.guard.ChangedRecords(ctx, coord.ChangePosition{})
		if err != nil {
			return err
		}
		stored.position = latest.End
	}
	stored.tenants, err = s.list(ctx, c.guard.TenantRecords)
	return err
}

func (c *Catalog) loadChanges(ctx context.Context, since *baseline, stored *state) error {
	changes, err := c.guard.ChangedRecords(ctx, since.position)
	if err != nil {
		return err
	}
	if !changes.Complete || slices.ContainsFunc(changes.Records, c.memory.precedesBaseline) {
		return errNoBaseline
	}
	stored.position = changes.End
	stored.tenants = byID(changes.Records)
	return nil
}

// readChanges fills r with the records in which r.node differs from the baseline.
func (o *offer) readChanges(ctx context.Context, r *reply) error {
	if err := o.send(ctx, r, coord.CatalogRequest{ChangedSince: &o.scope.since.checksum}); err != nil {
		return err
	}
	if !r.OnlyChanges {
		return errNoBaseline
	}
	r.tenants = byID(r.Tenants)
	return nil
}

func lacksBaseline(r reply) bool { return errors.Is(r.err, errNoBaseline) }

// recallChanges returns the baseline or nil, the topology, and the remembered records that differ from the baseline.
func (m *memory) recallChanges() (*baseline, state) {
	m.mu.Lock()
	defer m.mu.Unlock()
	known := state{topology: m.seen.topology, tenants: map[string]coord.TenantRecord{}}
	for id := range m.superseded {
		known.learn(m.seen.tenants[id])
	}
	return m.baseline, known
}

// atBaseline returns the baseline's record of an id, or the zero record. The caller holds m.mu.
func (m *memory) atBaseline(id string) coord.TenantRecord {
	if r, changed := m.superseded[id]; changed {
		return r
	}
	return m.seen.tenants[id]
}

// precedesBaseline reports whether a record has gone back in time, or contradicts the baseline.
func (m *memory) precedesBaseline(r coord.TenantRecord) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	base := m.atBaseline(r.ID)
	return base.After(r) || base.Conflicts(r)
}

// resetBaseline makes all records of the store the baseline. m has them already. The caller holds m.mu.
func (m *memory) resetBaseline(stored *state) {
	m.dropBaseline()
	if stored.position == (coord.ChangePosition{}) {
		return
	}
	checksum := m.sum
	for id, seen := range m.seen.tenants {
		if r := stored.tenants[id]; r != seen {
			m.superseded[id] = r
			checksum ^= checksumOf(seen) ^ checksumOf(r)
		}
	}
	m.baseline = &baseline{stored.position, checksum}
}

// advanceBaseline adds the store's changes in r to the baseline. m has them already. The caller holds m.mu.
func (m *memory) advanceBaseline(r *round) {
	if r.scope.since != m.baseline {
		return // Another comparison was faster, or the store is no longer trusted.
	}
	checksum := m.baseline.checksum
	for id, record := range r.stored.tenants {
		checksum ^= checksumOf(m.atBaseline(id)) ^ checksumOf(record)
	}
	// A node that does not have the new checksum may never have it, and would then cost a comparison of everything.
	differs := func(node reply) bool { return node.err != nil || node.Checksum != checksum }
	if len(r.stored.tenants) < maxLag && slices.ContainsFunc(r.replies, differs) {
		return
	}

	m.baseline = &baseline{r.stored.position, checksum}
	for id, record := range r.stored.tenants {
		if record == m.seen.tenants[id] {
			delete(m.superseded, id)
		} else {
			m.superseded[id] = record
		}
	}
}

// expireBaseline drops the baseline if everything was last compared more than maxAge ago.
func (m *memory) expireBaseline(maxAge time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if time.Since(m.comparedAll) > maxAge {
		m.dropBaseline()
	}
}

// forgetBaseline is dropBaseline for a caller that does not hold m.mu.
func (m *memory) forgetBaseline() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dropBaseline()
}

// dropBaseline makes the next comparison read everything. The caller holds m.mu.
func (m *memory) dropBaseline() {
	m.baseline = nil
	m.superseded = map[string]coord.TenantRecord{}
}

// checksumOf returns what a record adds to the checksum of a set. The zero record is in no set.
func checksumOf(r coord.TenantRecord) uint64 {
	if r.ID == "" {
		return 0
	}
	return r.Checksum()
}

func byID(records []coord.TenantRecord) map[string]coord.TenantRecord {
	indexed := make(map[string]coord.TenantRecord, len(records))
	for _, r := range records {
		indexed[r.ID] = r
	}
	return indexed
}
