package txn

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/rangescan"
	"github.com/pairdb/coordinator/coord/panics"
)

// scannedRange is a range of a group's only member.
type scannedRange struct {
	access    *coord.RangeAccess
	limit     int             // limit is the number of live keys to scan, and at least access.Limit.
	span      *rangescan.Span // span is the result of the last scan, or nil.
	obstacle  coord.Since     // obstacle is the start time of the oldest other transaction with a lock in span, or 0.
	confirmed bool            // confirmed is set if the last two scans agree, and have met no such lock.
	// tooLarge is the limit that a scan has exceeded. Only a function that reads the range fails, so that a retry still
	// gets its stored response.
	tooLarge error
}

// ranges are the ranges of a group.
type ranges []*scannedRange

func rangesOf(r *member) (all ranges) {
	for _, access := range r.Ranges {
		all = append(all, &scannedRange{access: access, limit: access.Limit})
	}
	return all
}

// collected reports whether every range was scanned.
func (all ranges) collected() bool {
	return !slices.ContainsFunc(all, func(s *scannedRange) bool { return s.span == nil && s.tooLarge == nil })
}

// confirmed reports whether every range has passed the last check.
func (all ranges) confirmed() bool {
	return !slices.ContainsFunc(all, func(s *scannedRange) bool { return !s.confirmed && s.tooLarge == nil })
}

// scanBeside scans all ranges while onKeys works on the group's keys. Each scan is the collect for the next one.
func (g *group) scanBeside(options protocol.ReadOptions, onKeys func() error) error {
	if len(g.ranges) == 0 || len(g.members) == 0 {
		return onKeys()
	}
	if options.At.IsZero() {
		options.At = g.m.options.Wall()
	}
	size := spanSize{member: g.members[0]}
	ctx, cancel := size.member.whileAlive(g.ctx)
	defer cancel()
	scans, ctx := errgroup.WithContext(ctx)
	for _, s := range g.ranges {
		req := rangescan.Request{
			Tenant: g.tenant, RangeAccess: *s.access, ReadOptions: options, Previous: s.span, Grown: size.grow,
		}
		req.Limit = s.limit
		if s.tooLarge == nil {
			scans.Go(panics.Guard(func() error { return s.take(g.m.options.Scan(ctx, req)) }))
		}
	}
	err := onKeys()
	failure := scans.Wait()
	g.m.count(&g.m.stats.ScannedNames, size.names)
	if failure != nil {
		return failure
	}
	for _, s := range g.ranges {
		g.noticeLocks(s)
	}
	return err
}

// whileAlive returns a context that also ends with the member.
func (r *member) whileAlive(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	go func() {
		select {
		case <-r.done:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// take records the result of a scan.
func (s *scannedRange) take(span *rangescan.Span, err error) error {
	s.confirmed = err == nil && s.obstacle == 0 && span.Confirms(s.span)
	s.span, s.obstacle = span, 0
	if errors.Is(err, coord.ErrTransactionLimit) {
		s.tooLarge = err
		return nil
	}
	return err
}

// noticeLocks records the locks of other transactions in a span. A lock on an absent key counts too, or two
// transactions could both find the range empty, and both add a key.
func (g *group) noticeLocks(s *scannedRange) {
	if s.span == nil {
		return
	}
	for _, e := range s.span.Entries {
		if e.Lock != nil && !g.owns(e.Lock) {
			s.confirmed, s.obstacle = false, older(s.obstacle, e.Lock.Since)
			g.m.Follow(g.tenant, e.Key, e.Lock.ID)
		}
	}
}

// spanSize adds up the spans of a member while they are scanned concurrently. member.turn guards the sums.
type spanSize struct {
	member       *member
	names, bytes int
}

// grow implements rangescan.Request.Grown.
func (s *spanSize) grow(names, bytes int) (err error) {
	r := s.member
	r.do(func() error {
		s.names += names
		s.bytes += bytes
		if s.names > coord.MaxScannedNames || s.bytes > coord.MaxCollectedBytes {
			err = errLongSpans
		}
		if r.Scanned == nil {
			return nil
		}
		return r.Scanned(s.names, s.bytes)
	})
	return err
}

var errLongSpans = fmt.Errorf("%w: want ranges with at most %d names and %d MiB; deleted and expired keys count "+
	"until they are collected, so set a limit, and advance start past last_key",
	coord.ErrTransactionLimit, coord.MaxScannedNames, coord.MaxCollectedBytes>>20)

// scan implements coord.ReadView.Scan for one run of a function.
func (all ranges) scan(access *coord.RangeAccess, o *outcome) iter.Seq[*coord.Entry] {
	s := all[slices.Index(o.member.Ranges, access)]
	return func(yield func(*coord.Entry) bool) {
		if s.tooLarge != nil {
			o.err = s.tooLarge
			return
		}
		for _, e := range s.span.Entries {
			if e.Exists && !yield(e) {
				return
			}
		}
		if !s.span.Whole {
			o.short = append(o.short, s)
		}
	}
}

// lengthen makes the next scans read twice as many keys.
func (all ranges) lengthen() {
	for _, s := range all {
		s.span, s.limit = nil, 2*s.limit
	}
}

// deletes reports whether a name is in a range whose keys the member may change.
func (r *member) deletes(name string) bool {
	return slices.ContainsFunc(r.Ranges, func(a *coord.RangeAccess) bool {
		return a.Deletes && a.Interval().Contains(name)
	})
}

// forgetUnused removes the keys that only an earlier run has found in a range, so that they stop counting towards
// coord.MaxTransactionKeys. used has the keys of the last run.
func (r *member) forgetUnused(used keySet) {
	for name := range r.inRanges {
		if !used[name] {
			delete(r.keys, name)
			delete(r.inRanges, name)
		}
	}
}
