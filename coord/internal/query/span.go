package query

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/reading"
)

// spanReader is a coord.SpanReader that lists its range by a reading, and then only checks that.
type spanReader struct {
	*reading.Reader
	listing *query
	access  coord.RangeAccess

	reading *reading.Reading // reading has shown span, and is nil if no check could pass.
	span    coord.Span
}

// NewSpanReader returns the reader of a range in a transaction.
func (r *Runner) NewSpanReader(m coord.Meter, tenant string, access coord.RangeAccess) coord.SpanReader {
	names := access.Interval()
	q := r.newListing(coord.KeysRequest{
		Tenant: tenant, Prefix: access.Prefix, Start: access.Start, End: names.High, Reverse: access.Reverse,
		Whole: true, MaxBytes: math.MaxInt,
	})
	q.budget = newBudget(m)
	q.budget.memory.Meter = coord.Free{} // The transaction reserves the memory of its spans.
	return &spanReader{Reader: q.newReader(), listing: q, access: access}
}

// Read implements coord.SpanReader.
func (s *spanReader) Read(ctx context.Context, req coord.SpanRequest) (*coord.Span, error) {
	c := s.listing.Cluster
	if err := c.InFlight.Begin(); err != nil {
		return nil, err
	}
	defer c.InFlight.End()

	started := c.Clock.Now()
	wall := c.Clock.WallAt(started)
	if err := s.refresh(ctx, &req); err != nil {
		s.reading = nil
		return nil, s.End(ctx, err)
	}
	// The responses have brought the nodes' clocks, and a wrong clock would have hidden values as expired.
	if err := c.Clock.CheckAll(wall, started); err != nil {
		return nil, err
	}

	bytes := 0
	for _, e := range s.span.Entries {
		bytes += len(e.Key) + len(e.Value)
	}
	return new(s.span), req.Grown(len(s.span.Entries), bytes)
}

// refresh checks the last span, and replaces it if that fails.
func (s *spanReader) refresh(ctx context.Context, req *coord.SpanRequest) error {
	s.span.Visited = 0
	err := reading.ErrTryAgain
	if s.reading != nil && !req.Anew {
		s.span.Confirmed, s.span.Locks, err = s.reading.Check(ctx, req.Own, req.Claim)
	}

	for {
		if stale, ok := errors.AsType[*coord.StaleRingError](err); ok {
			if err := s.listing.Cluster.LearnRing(ctx, stale.Epoch); err != nil {
				return err
			}
		} else if !errors.Is(err, reading.ErrTryAgain) {
			return err
		}
		if ctx.Err() != nil {
			return cluster.AbandonError(ctx)
		}

		err = s.open(ctx, req)
		if lacksIndex(err) {
			return fmt.Errorf("%w: too few storage nodes have finished their index of names", coord.ErrIndexBuilding)
		}
	}
}

// open makes one try.
func (s *spanReader) open(ctx context.Context, req *coord.SpanRequest) error {
	q := s.listing
	if err := q.budget.renew(ctx, 0); err != nil {
		return err
	}
	v, tenant, err := q.Cluster.Tenants.Await(ctx, q.Tenant, time.Time{})
	if err != nil {
		return err
	}
	q.Limit = req.Limit
	x := q.newExecution(v, tenant, nil)

	// Most ranges have no limit, and few keys. Later walks bring no values, because they cannot tell which will fit.
	walk := x.firstWalk()
	walk.Budget.Names = min(walk.Budget.Names, coord.ShortWalkNames)
	walk.Budget.Bytes = min(walk.Budget.Bytes, coord.ShortWalkBytes)
	walk.MaxValue = s.access.ValueBytes
	walk.ValueBytes = min(walk.Budget.Bytes, s.access.ValueBytes)
	s.NotBefore(req.At)
	g, err := s.Open(ctx, reading.Request{
		View: v, Tenant: tenant, Ranges: []coord.Rows{x.rows}, Reverse: x.Reverse, Walk: walk, ForTransaction: true,
	})
	if err != nil {
		return err
	}
	defer g.Close(ctx)
	if err := g.Finish(ctx); err != nil {
		return err
	}

	x.progress = progress{reading: g}
	o, err := x.fillPage(ctx, x.firstStreams())
	if err != nil {
		return err
	}

	s.span = coord.Span{Whole: len(o.shown) < req.Limit, From: g.At(), Visited: x.walked}
	last := o.last
	if s.span.Whole {
		last = ""
	}
	s.reading = g
	s.span.Locks, err = g.EndAt(ctx, last, req.Own)
	if err != nil {
		return err
	}
	return s.addEntries(ctx, x, o.shown)
}

// addEntries gives the span its keys, and the values for which it has room.
func (s *spanReader) addEntries(ctx context.Context, x *execution, matches []coord.Match) error {
	var valued outcome
	var valuedEntries []*coord.Entry
	entries := make([]coord.Entry, len(matches))
	room := s.access.ValueBytes
	// A node may have other values than its snapshot for the keys that have voided a reading. No check will pass then.
	wanted := room > 0 && !x.reading.Void()
	for i, m := range matches {
		e := &entries[i]
		*e = coord.Entry{Key: m.Name, Size: m.Size, Omitted: !wanted || m.Size > room}
		e.State = coord.State{Exists: true, Type: m.Type, Change: m.Change, Expires: m.Expires}
		s.span.Entries = append(s.span.Entries, e)
		if m.Expires != 0 && (s.span.Until == 0 || m.Expires < s.span.Until) {
			s.span.Until = m.Expires
		}
		if !e.Omitted {
			room -= m.Size
			valued.shown = append(valued.shown, m)
			valuedEntries = append(valuedEntries, e)
		}
	}

	x.selection.MaxValue = s.access.ValueBytes
	if err := x.fetchValues(ctx, &valued); err != nil {
		return err
	}
	for i, e := range valuedEntries {
		e.Value = valued.shown[i].Value
	}
	return nil
}
