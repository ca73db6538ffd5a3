package engine

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
)

// copying copies the keys that a topology change moves.
type copying struct {
	c        *Coordinator
	v        *view
	m        *coord.Migration
	keyspace string // of the only tenant that moves; empty: all tenants move
	factors  []int
	window   int
	throttle *rate.Limiter
	saved    time.Time

	coord.MigrationProgress
}

// errTenantGone ends the resizing of a tenant that was deleted.
var errTenantGone = errors.New("the tenant was deleted")

func (cp *copying) run(ctx context.Context) error {
	c := cp.c
	err := cp.prepare(ctx)
	if errors.Is(err, errTenantGone) {
		return nil
	}
	if err != nil {
		return err
	}
	cp.throttle = newThrottle(c.options.CopyRate)
	shifts := cp.v.shifts(cp.factors)
	if err := cp.moveFloors(ctx, shifts); err != nil {
		return err
	}
	whole := share(shifts, nil)
	if cp.Total == 0 {
		cp.Total = cp.count(ctx, shifts)
	}
	for i := range shifts {
		s := &shifts[i]
		if cp.After != nil && cp.After.Token > s.Last {
			continue
		}
		after := cp.After
		if after != nil && after.Token < s.First {
			after = nil
		}
		for more := true; more; {
			if after, err = cp.page(ctx, s, after); err != nil {
				return err
			}
			more = after != nil
			// The remaining keys of the span come after this position.
			cp.After = after
			if !more {
				cp.After = &coord.Position{Token: s.Last, Keyspace: lastTenant}
			}
			cp.Part = share(shifts, cp.After) / whole
			if err := cp.checkpoint(ctx, i == len(shifts)-1 && !more); err != nil {
				return err
			}
			if c.view.Load().topology.Epoch != cp.v.topology.Epoch {
				return nil // the migration was cancelled, finished, or got other rules
			}
		}
	}
	return nil
}

// lastTenant is greater than every tenant in the order of positions.
const lastTenant = "\U0010ffff"

func (cp *copying) prepare(ctx context.Context) (err error) {
	c, m := cp.c, cp.m
	bounded, cancel := context.WithTimeout(ctx, migrationTimeout)
	defer cancel()
	if cp.factors, err = c.metadata.ReplicationFactors(bounded); err != nil {
		return err
	}
	if cp.MigrationProgress, err = c.loadProgress(bounded, m); err != nil {
		return err
	}
	if m.Kind != coord.MigrationResize {
		return nil
	}
	tenant, err := c.metadata.Tenant(bounded, m.Tenant)
	if errors.Is(err, coord.ErrTenantNotFound) {
		return errTenantGone
	}
	if err == nil && !resizesKeyspace(m, tenant.Keyspace) {
		return errTenantGone // another tenant now has the id
	}
	cp.keyspace, cp.factors = tenant.Keyspace, []int{m.From}
	return err
}

// page copies the next keys of a span. It returns the position after which the
// copy continues, or nil at the end of the span.
func (cp *copying) page(ctx context.Context, s *shift, after *coord.Position) (*coord.Position, error) {
	c := cp.c
	req := coord.ScanRequest{Epoch: cp.v.topology.Epoch, Span: s.Span, Keyspace: cp.keyspace, After: after, Limit: copyPage}
	answers, failure := scanAll(ctx, s.asked(cp.m), req)
	answered := func(p *peer) bool {
		return slices.ContainsFunc(answers, func(a scanAnswer) bool { return a.peer == p })
	}
	if err := s.fenced(cp.m, cp.factors, answered); err != nil {
		return nil, errors.Join(err, failure)
	}
	found, next := mergeScans(answers)
	var keys []errandKey
	for i := range found {
		k := &found[i]
		tenant, err := c.tenantOf(ctx, cp.v, k.Keyspace)
		if err != nil {
			return nil, err
		}
		if tenant == nil {
			continue
		}
		var where placement
		cp.v.place(&where, tenant.Keyspace, k.Token, tenant.ReplicationFactor)
		if where.news > 0 && k.lacking(where.new[:where.news]) {
			keys = append(keys, errandKey{tenant, k.Key})
		}
	}
	for len(keys) > 0 {
		n := min(cp.window, len(keys))
		started := c.now()
		bytes, err := c.runErrands(errandCopy, cp.v, keys[:n])
		if err != nil {
			return nil, err
		}
		cp.Bytes += bytes
		c.migrations.keys.Add(int64(n))
		c.migrations.bytes.Add(bytes)
		cp.adapt(time.Duration(c.now()-started), s)
		if err := spend(ctx, cp.throttle, bytes); err != nil {
			return nil, err
		}
		keys = keys[n:]
	}
	cp.Keys += int64(len(found))
	c.migrations.copied.Store(&copied{cp.m.ID, cp.MigrationProgress})
	return next, ctx.Err()
}

// adapt doubles the window while nodes answer quickly, and halves it when they
// slow down, because client requests take precedence.
func (cp *copying) adapt(took time.Duration, s *shift) {
	limit := time.Duration(0)
	for _, p := range s.new {
		limit = max(limit, cp.c.unhurried(p.node.ID))
	}
	if took > limit {
		cp.window = max(cp.window/2, 1)
	} else {
		cp.window = min(2*cp.window, maxCopyWindow)
	}
}

func (cp *copying) checkpoint(ctx context.Context, last bool) error {
	if !last && time.Since(cp.saved) < checkpointEvery {
		return nil
	}
	cp.saved = time.Now()
	return cp.c.saveProgress(ctx, cp.m, &cp.MigrationProgress)
}

// count estimates the number of keys to examine. It returns 0 if a node does
// not answer.
func (cp *copying) count(ctx context.Context, shifts []shift) (keys int64) {
	var stretches []stretch
	for i := range shifts {
		for _, p := range shifts[i].asked(cp.m) {
			if p.unavailable() == nil && p.node.ID != lostNode(cp.m) { // a replaced disk is empty
				stretches = append(stretches, stretch{shifts[i].Span, []*peer{p}})
				break
			}
		}
	}
	for i, answered := range newComparison(&cp.c.repairs, cp.v, new(coord.RepairProgress)).sums(ctx, stretches, cp.keyspace) {
		if len(answered) == 0 {
			return 0
		}
		for _, s := range answered[stretches[i].replicas[0]] {
			keys += s.Keys
		}
	}
	return keys
}
