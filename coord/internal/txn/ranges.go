package txn

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/panics"
)

// scannedRange is a range of a batch's only member.
type scannedRange struct {
	access  *coord.RangeAccess
	reader  coord.SpanReader
	limit   int         // limit is the number of live keys to scan, and at least access.Limit.
	span    *coord.Span // span is the result of the last scan, or nil.
	blocker coord.Since // blocker is the start time of the oldest other transaction with a lock in span, or 0.
	// tooLarge is the limit that a scan has exceeded. Only a function that reads the range fails, so that a retry still
	// gets its stored response.
	tooLarge error
}

// ranges are the ranges of a batch.
type ranges []*scannedRange

func (q *queue) rangesOf(tx *member) (all ranges) {
	for _, access := range tx.Ranges {
		reader := q.m.options.NewSpanReader(tx.meter, q.tenant, *access, len(tx.Ranges))
		all = append(all, &scannedRange{access: access, reader: reader, limit: access.Limit})
	}
	return all
}

// collected reports whether every range was scanned.
func (all ranges) collected() bool {
	return !slices.ContainsFunc(all, func(s *scannedRange) bool { return s.span == nil && s.tooLarge == nil })
}

// confirmed reports whether every range has passed the last check.
func (all ranges) confirmed() bool {
	isOpen := func(s *scannedRange) bool { return s.tooLarge == nil && (s.span == nil || !s.span.Confirmed) }
	return !slices.ContainsFunc(all, isOpen)
}

// endBy reports whether a value in a span expires by a time.
func (all ranges) endBy(now time.Time) bool {
	return slices.ContainsFunc(all, func(s *scannedRange) bool {
		return s.span != nil && s.span.Until != 0 && s.span.Until <= now.UnixNano()
	})
}

// forget makes the next scans begin anew.
func (all ranges) forget() {
	for _, s := range all {
		s.span = nil
	}
}

// scanDuring scans all ranges while onKeys works on the batch's keys. Each scan is compared with the previous one, so
// a scan that finds a range changed before the commit also supplies the range's content for the next try.
func (b *batch) scanDuring(options protocol.ReadOptions, onKeys func() error) error {
	// A member that has ended, for example at its deadline, is removed from the batch, which may leave it empty.
	if len(b.ranges) == 0 || len(b.members) == 0 {
		return onKeys()
	}
	if options.At.IsZero() {
		options.At = b.m.options.Wall() // All scans judge expiry at the same moment.
	}

	// A batch with ranges has a single member, without which the scans are of no use.
	tx := b.members[0]
	ctx, cancel := tx.whileAlive(b.ctx)
	defer cancel()

	size := spanSize{member: tx}
	scans, ctx := errgroup.WithContext(ctx)
	for _, s := range b.ranges {
		if s.tooLarge != nil {
			continue // A function that reads this range fails, so no result depends on its keys.
		}
		req := coord.SpanRequest{
			Limit: s.limit, Anew: s.span == nil, At: options.At, KeepsLive: b.repeatsCheck, Own: b.ownLock(),
			Claim: coord.Claim{Transaction: options.Priority.Since, For: options.PriorityFor}, Grown: size.grow,
		}
		scans.Go(panics.Guard(func() error { return s.take(s.reader.Read(ctx, req)) }))
	}

	keysErr := onKeys()
	scanErr := scans.Wait() // The scans write to b.ranges, so they must end even if onKeys has failed.
	if scanErr != nil {
		return scanErr // A failed scan cancels the others, so the ranges are incomplete.
	}

	// The scans are valid even if onKeys has failed. Another transaction's lock in a range makes the batch wait.
	for _, s := range b.ranges {
		b.observeSpan(tx.meter, s)
	}
	return keysErr
}

// ownLock returns the lock of the current attempt, or nil.
func (b *batch) ownLock() *coord.Lock {
	if b.attempt.record == nil {
		return nil
	}
	return b.attempt.record.lock
}

// whileAlive returns a context that also ends with the member.
func (tx *member) whileAlive(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	go func() {
		select {
		case <-tx.done:
			cancel()
		case <-ctx.Done():
		}
	}()
	return ctx, cancel
}

// take records the result of a scan.
func (s *scannedRange) take(span *coord.Span, err error) error {
	s.span = span
	s.blocker = 0
	if errors.Is(err, coord.ErrTransactionLimit) {
		s.tooLarge = err
		return nil
	}
	return err
}

// observeSpan records the locks of other transactions in a span, and any expiry that the scan has found.
func (b *batch) observeSpan(meter coord.Meter, s *scannedRange) {
	if s.span == nil {
		return
	}
	b.m.count(&b.m.stats.ScannedNames, s.span.Visited)
	b.foundExpiry = max(b.foundExpiry, s.span.Expired)
	for _, l := range s.span.Locks {
		s.blocker = older(s.blocker, l.Since)
		b.m.Follow(meter, b.tenant, l.Key, l.ID)
	}
}

// spanSize adds up the spans of a member while they are scanned concurrently. member.mutex guards the sums.
type spanSize struct {
	member       *member
	names, bytes int
}

// entryBytes is about the memory of a scanned name, without the bytes of the name and the value.
const entryBytes = 160

// grow implements rangescan.Request.Grown.
func (s *spanSize) grow(names, bytes int) (err error) {
	tx := s.member
	tx.do(func() error {
		s.names += names
		s.bytes += bytes
		if s.names > coord.MaxScannedNames || s.bytes > coord.MaxCollectedBytes {
			err = errLongSpans // This ends only the scan, and not the member (see scannedRange.tooLarge).
		}
		if s.names >= coord.NamesPerOperation {
			// The meter of a transaction never waits, and so needs no context.
			if refusal := tx.meter.Pace(context.Background(), coord.Work{Names: s.names}); refusal != nil {
				return refusal
			}
		}
		return tx.hold(&tx.memory.scanned, 2*(s.bytes+s.names*entryBytes)) // A check compares two scans.
	})
	return err
}

var errLongSpans = fmt.Errorf("%w: want ranges with at most %d names and %d MiB; "+
	"set a limit, and advance start past last_key",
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

		// The function wants more keys than were scanned, so it must run again after a longer scan.
		if !s.span.Whole {
			o.shortRanges = append(o.shortRanges, s)
		}
	}
}

// lengthen makes the next scans read twice as many keys.
func (all ranges) lengthen() {
	all.forget()
	for _, s := range all {
		s.limit *= 2
	}
}

// deletes reports whether a name is in a range whose keys the member may change.
func (tx *member) deletes(name string) bool {
	return slices.ContainsFunc(tx.Ranges, func(a *coord.RangeAccess) bool {
		return a.Deletes && a.Interval().Contains(name)
	})
}

// forgetUnused removes the keys that only an earlier run has found in a range, so that they stop counting towards
// coord.MaxTransactionKeys. used has the keys of the last run.
func (tx *member) forgetUnused(used keySet) {
	for name := range tx.inRanges {
		if !used[name] {
			delete(tx.keys, name)
			delete(tx.inRanges, name)
		}
	}
}
