package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// repairs compares replicas span by span, using checksums of what they hold,
// and repairs the differences (anti-entropy). The leader compares
// continuously, so that a round takes about RepairInterval. Ranges that are
// owed come first. Any coordinator also does it on request.
type repairs struct {
	c *Coordinator

	compared atomic.Int64
	differed atomic.Int64
	skipped  atomic.Int64
	repaired atomic.Int64
	bytes    atomic.Int64
	rounds   atomic.Int64
}

const (
	// repairBatch is the number of spans that are compared at a time.
	repairBatch = 256
	// leafKeys is the greatest number of keys in a span that is listed. A
	// larger one is split.
	leafKeys = 512
	// splitInto is the number of parts that a span is split into.
	splitInto    = 16
	repairWindow = 32
)

// lead compares all replicas continuously until ctx ends.
func (r *repairs) lead(ctx context.Context) {
	c := r.c
	for ctx.Err() == nil {
		c.report(ctx, "repair ranges that are owed", r.payOwed(ctx))
		began := time.Now()
		var progress coord.RepairProgress
		_, err := r.round(ctx, coord.RepairRequest{Span: ring.Everything()}, c.options.RepairInterval, &progress, func() {})
		switch {
		case ctx.Err() != nil:
			return
		case errors.Is(err, coord.ErrMigrationConflict): // the topology has changed; the next round uses the new one
		case err != nil:
			c.report(ctx, "compare replicas", err)
		default:
			r.rounds.Add(1)
		}
		// A few ranges are compared quickly.
		r.rest(ctx, c.options.RepairInterval-time.Since(began))
	}
}

// rest waits, and compares owed ranges in the meantime.
func (r *repairs) rest(ctx context.Context, wait time.Duration) {
	deadline := time.Now().Add(max(wait, 100*time.Millisecond))
	for time.Now().Before(deadline) {
		timer := time.NewTimer(min(time.Until(deadline), 5*time.Second))
		select {
		case <-ctx.Done():
			timer.Stop()
			return
		case <-timer.C:
		}
		r.c.report(ctx, "repair ranges that are owed", r.payOwed(ctx))
	}
}

// Repair compares replicas now, as fast as possible. It reports progress from
// time to time, and once at the end. It fails with ErrMigrationConflict while
// the topology changes.
func (c *Coordinator) Repair(ctx context.Context, req coord.RepairRequest, tell func(coord.RepairProgress)) error {
	if req.Tenant != "" {
		if _, err := c.tenants.get(ctx, req.Tenant, 0); err != nil {
			return err
		}
	}
	var progress coord.RepairProgress
	_, err := c.repairs.round(ctx, req, 0, &progress, func() { tell(progress) })
	tell(progress)
	return err
}

// stretch is a span with its replicas for the greatest replication factor in
// use.
type stretch struct {
	ring.Span
	replicas []*peer
}

// stretches divides a span into parts with the same replicas.
func (v *view) stretches(span ring.Span, most int) (all []stretch) {
	if len(v.members) == 0 || most == 0 {
		return nil
	}
	for _, r := range ring.Ranges(v.ring, most, v.ring, most) {
		if r.Last < span.First || r.First > span.Last {
			continue
		}
		s := ring.Span{First: max(r.First, span.First), Last: min(r.Last, span.Last)}
		all = append(all, stretch{s, pick(v.members, r.Old)})
	}
	return all
}

// round compares the replicas of a span once, in about the given time. It
// returns the replicas that did not answer everything, and so may still
// differ.
func (r *repairs) round(ctx context.Context, req coord.RepairRequest, in time.Duration, progress *coord.RepairProgress, tell func()) (silent map[*peer]bool, err error) {
	c := r.c
	v := c.view.Load()
	if v.change != nil {
		if in > 0 {
			return nil, nil // the copy takes precedence, and also compares
		}
		return nil, fmt.Errorf("%w: migration %s is in progress and compares what it moves; repair again when it has ended", coord.ErrMigrationConflict, v.change.ID)
	}
	bounded, cancel := context.WithTimeout(ctx, migrationTimeout)
	factors, err := c.metadata.ReplicationFactors(bounded)
	cancel()
	if err != nil || len(factors) == 0 {
		return nil, err
	}
	all := v.stretches(req.Span, factors[len(factors)-1])
	progress.Spans = int64(len(all))
	pass := newComparison(r, v, progress)
	pass.throttle = newThrottle(c.options.CopyRate)
	if req.Tenant != "" {
		t, err := c.tenants.get(ctx, req.Tenant, v.topology.TenantsEpoch)
		if err != nil {
			return nil, err
		}
		pass.keyspace = t.Keyspace
	}
	began := time.Now()
	for done := 0; done < len(all); {
		batch := all[done:min(done+repairBatch, len(all))]
		if err := pass.compare(ctx, batch); err != nil {
			return nil, err
		}
		done += len(batch)
		tell()
		if ahead := time.Duration(float64(in)*float64(done)/float64(len(all))) - time.Since(began); in > 0 && done < len(all) {
			r.rest(ctx, ahead)
		}
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if c.view.Load().topology.Epoch != v.topology.Epoch {
			return nil, fmt.Errorf("%w: the topology has changed", coord.ErrMigrationConflict)
		}
	}
	return pass.silent, nil
}

// comparison is one comparison of replicas in one view.
type comparison struct {
	r        *repairs
	v        *view
	keyspace string // empty: all tenants
	progress *coord.RepairProgress
	silent   map[*peer]bool // replicas that did not answer everything
	throttle *rate.Limiter
}

func newComparison(r *repairs, v *view, progress *coord.RepairProgress) *comparison {
	return &comparison{r: r, v: v, progress: progress, silent: map[*peer]bool{}}
}

// compare finds the stretches whose replicas differ, and repairs them.
func (p *comparison) compare(ctx context.Context, batch []stretch) error {
	c := p.r.c
	for i, answered := range p.sums(ctx, batch, p.keyspace) {
		s := &batch[i]
		p.progress.Compared++
		p.r.compared.Add(1)
		if len(answered) < len(s.replicas) {
			p.progress.Skipped++
			p.r.skipped.Add(1)
		}
		for _, keyspace := range keyspacesOf(answered) {
			tenant, err := c.tenantOf(ctx, p.v, keyspace)
			if err != nil {
				return err
			}
			if tenant == nil {
				continue // it was deleted, and its keys are being removed
			}
			replicas := first(s.replicas, tenant.ReplicationFactor)
			if keys, equal := compareSums(answered, replicas, keyspace); !equal {
				p.progress.Differed++
				p.r.differed.Add(1)
				if err := p.dig(ctx, stretch{s.Span, replicas}, tenant, keys); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// dig narrows down where replicas differ, and repairs the differences.
func (p *comparison) dig(ctx context.Context, s stretch, t *coord.Tenant, keys int64) error {
	if keys <= leafKeys || s.Last-s.First < splitInto {
		// Writes that were in flight during the first comparison have arrived
		// by now.
		answered := p.firstSums(ctx, []stretch{s}, t.Keyspace, map[*peer]bool{})[0]
		if _, equal := compareSums(answered, s.replicas, t.Keyspace); equal && len(answered) == len(s.replicas) {
			return nil
		}
		return p.reconcile(ctx, s, t)
	}
	parts := make([]stretch, 0, splitInto)
	step := (s.Last-s.First)/splitInto + 1
	for at := s.First; ; at += step {
		last := min(at+step-1, s.Last)
		if last < at { // it has wrapped around
			last = s.Last
		}
		parts = append(parts, stretch{ring.Span{First: at, Last: last}, s.replicas})
		if last == s.Last {
			break
		}
	}
	for i, answered := range p.sums(ctx, parts, t.Keyspace) {
		if keys, equal := compareSums(answered, s.replicas, t.Keyspace); !equal {
			if err := p.dig(ctx, parts[i], t, keys); err != nil {
				return err
			}
		}
	}
	return nil
}

// reconcile lists what the replicas hold of a tenant in a span. It writes the
// newest version of each key to the replicas that lack it.
func (p *comparison) reconcile(ctx context.Context, s stretch, t *coord.Tenant) error {
	c := p.r.c
	for after := (*coord.Position)(nil); ; {
		req := coord.ScanRequest{Epoch: p.v.topology.Epoch, Span: s.Span, Keyspace: t.Keyspace, After: after, Limit: copyPage}
		answers, failure := scanAll(ctx, s.replicas, req)
		for _, replica := range s.replicas {
			if !slices.ContainsFunc(answers, func(a scanAnswer) bool { return a.peer == replica }) {
				p.silent[replica] = true
			}
		}
		if len(answers) < 2 {
			p.progress.Skipped++
			p.r.skipped.Add(1)
			return ctx.Err()
		}
		stale := (*coord.StaleRingError)(nil)
		if errors.As(failure, &stale) {
			return failure
		}
		found, next := mergeScans(answers)
		var keys []errandKey
		for i := range found {
			if k := &found[i]; len(k.holders) < len(answers) {
				keys = append(keys, errandKey{t, k.Key})
			}
		}
		for len(keys) > 0 {
			n := min(repairWindow, len(keys))
			bytes, err := c.runErrands(errandRepair, p.v, keys[:n])
			if err != nil {
				return fmt.Errorf("repair keys of tenant %q: %w", t.ID, err)
			}
			p.progress.Keys += int64(n)
			p.progress.Bytes += bytes
			p.r.repaired.Add(int64(n))
			p.r.bytes.Add(bytes)
			if err := spend(ctx, p.throttle, bytes); err != nil {
				return err
			}
			keys = keys[n:]
		}
		if after = next; after == nil {
			return nil
		}
	}
}

// owedSpan returns the tokens of an owed range.
func owedSpan(r uint16) ring.Span {
	const width = 64 - coord.RangeBits
	firstToken := ring.Token(r) << width
	return ring.Span{First: firstToken, Last: firstToken | (1<<width - 1)}
}

// payOwed compares the ranges that are owed to nodes, and removes the marks of
// those that were compared with the node itself.
func (r *repairs) payOwed(ctx context.Context) error {
	c := r.c
	if c.handoff == nil || c.view.Load().change != nil {
		return nil
	}
	var failures error
	for _, d := range c.handoff.ledger() {
		if d.DirtyRanges == 0 {
			continue
		}
		if err := r.payNode(ctx, d.Node); err != nil {
			failures = errors.Join(failures, fmt.Errorf("node %s: %w", d.Node, err))
		}
	}
	return failures
}

func (r *repairs) payNode(ctx context.Context, node string) error {
	c := r.c
	bounded, cancel := context.WithTimeout(ctx, hintStoreTimeout)
	owed, err := c.options.Hints.DirtyRanges(bounded, node)
	cancel()
	if err != nil || len(owed) == 0 {
		return err
	}
	slices.Sort(owed)
	for len(owed) > 0 {
		// Adjacent ranges are compared together.
		n := 1
		for n < min(len(owed), owedTogether) && owed[n] == owed[n-1]+1 {
			n++
		}
		v := c.view.Load()
		if p := v.peers[node]; p != nil { // a node that is gone is owed nothing
			if p.unavailable() != nil || v.change != nil {
				return nil
			}
			span := ring.Span{First: owedSpan(owed[0]).First, Last: owedSpan(owed[n-1]).Last}
			var progress coord.RepairProgress
			silent, err := r.round(ctx, coord.RepairRequest{Span: span}, 0, &progress, func() {})
			switch {
			case err != nil:
				return err
			case p.unavailable() != nil:
				return nil
			case silent[p]:
				return fmt.Errorf("%w: it did not return all checksums or keys", coord.ErrReplicaUnavailable)
			}
		}
		bounded, cancel := context.WithTimeout(ctx, hintStoreTimeout)
		err := c.options.Hints.MarkClean(bounded, node, owed[:n])
		cancel()
		if err != nil {
			return err
		}
		owed = owed[n:]
	}
	return nil
}

// owedTogether is the greatest number of owed ranges that are compared
// together.
const owedTogether = 256
