package query

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
)

// nameScan reads the stretches of a page from an ordinary listing. The nodes never filter, because each knows only its
// own version, and would hide a key that a transaction is changing.
type nameScan struct {
	*page
	lister *kv.Names
}

// mergeNames fills a page from the names that query.names selects, and may probe some plans.
func (q *query) mergeNames(ctx context.Context, v *cluster.View, tenant *coord.Tenant, reserve []*plan) (*page, error) {
	p := q.newPage(nil)
	p.keepInReserve(reserve, v, tenant)
	s := &nameScan{page: p, lister: q.Executor.Names(q.budget.meter, v, tenant, &q.names)}
	p.source = s
	if q.names.Delimiter != "" {
		p.folders = map[string]string{}
	}
	if after := q.names.After; after != nil && after.PastFolder && p.folderOf(after.Key) != "" {
		p.folders[p.folderOf(after.Key)] = "" // An earlier page has listed it.
	}

	// One key has one moment anyway.
	p.reading = q.reader.Begin(ctx, s.lister.Scan, tenant, !q.names.SelectsOneKey())
	return p, p.reading.Finish(ctx, p)
}

// cursorAfter returns the cursor of a listing that continues after a name.
func (p *page) cursorAfter(name string) *coord.Cursor {
	_, listed := p.folders[p.folderOf(name)]
	return &coord.Cursor{Order: p.order(), Position: coord.Position{Keyspace: p.Tenant, Key: name}, PastFolder: listed}
}

func (s *nameScan) rows(after, last string) coord.Rows { return s.lister.Rows(after, last) }

func (s *nameScan) next(ctx context.Context, after string, limit int) (stretch, error) {
	part := kv.Part{Limit: limit, MaxVisited: max(s.budget.namesLeft(), 1), Values: s.needsValues(), At: s.reading.At()}
	if s.budget.cost.Visited == 0 && part.Values {
		// A listing has no limit for its values' bytes, and the page has seen no value that would tell their size.
		part.Limit = min(limit, max(s.budget.bytesLeft()/coord.ShortValueBytes, 1))
	}
	if after != "" {
		part.After = s.cursorAfter(after)
	}
	found, err := s.lister.List(ctx, part, s)
	if err != nil {
		return stretch{}, err
	}
	s.budget.visit(found.Visited)

	result := stretch{candidates: make([]candidate, len(found.Keys))}
	values := found.Values
	for i, key := range found.Keys {
		c := &result.candidates[i]
		*c = candidate{name: key, key: key, content: content{KeyMetadata: found.Metadata[i], valueType: found.Types[i]}}
		if found.Clocks != nil {
			c.clock = found.Clocks[i]
		}
		s.budget.receive(len(key))

		valued := len(values) > 0 && values[0].Index == i
		switch {
		case !s.listing && c.valueType != coord.TypeString:
			c.state = rejected
		case valued:
			s.trust(c, values[0].Value, true)
		case s.listing:
			s.accept(c, nil, false)
		}
		if valued {
			values = values[1:]
		}
	}
	if found.Next != nil {
		result.end = found.Next.Key
	}
	return result, nil
}

// Settle implements kv.Locks, so that the reading learns of the listing's own reads.
func (s *nameScan) Settle(ctx context.Context, m coord.Meter, tenant string, keys []coord.KeyVersion, _ bool) error {
	const noValues = 1
	if _, err := s.Runner.Settle(ctx, m, tenant, keys, noValues); err != nil {
		return err
	}
	for i := range keys {
		s.reading.Saw(keys[i].Key, &keys[i].Version.Head)
	}
	return nil
}
