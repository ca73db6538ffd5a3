package query

import (
	"context"
	"slices"
	"sort"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/reading"
)

// stream is the rows of one executor, which it passes budget by budget.
type stream struct {
	executor *reading.Executor
	rows     coord.Rows // rows are those that the executor has yet to pass.
	crowded  bool       // crowded is set if the rows are the crowded keys of the index's prefix.

	// fresh is the result of the latest walk, until the query takes it. walk is what that was asked for.
	fresh *coord.Walked
	walk  coord.Walk

	last   string // last is the name of the last row that was passed, or empty.
	ended  bool
	walked int
}

// newStreams returns a stream of some rows for each executor.
func (x *execution) newStreams(rows coord.Rows) []*stream {
	streams := make([]*stream, len(x.reading.Executors))
	for i, e := range x.reading.Executors {
		s := &stream{executor: e, rows: rows}
		s.rows.Keys = e.Keys(rows.Keys)
		s.ended = len(rows.Keys) > 0 && len(s.rows.Keys) == 0
		streams[i] = s
	}
	return streams
}

// firstStreams returns the streams of the execution's rows, with the results of the first walks.
func (x *execution) firstStreams() []*stream {
	streams := x.newStreams(x.rows)
	for _, s := range streams {
		s.fresh = s.executor.First
		s.walk = x.reading.Walk
	}
	return streams
}

// crowdedStreams returns a stream for each executor that may have crowded keys. Those can belong anywhere in the order.
func (x *execution) crowdedStreams() (streams []*stream) {
	if x.plan == nil {
		return nil
	}
	for _, e := range x.reading.Executors {
		if e.First.HasCrowded {
			rows := x.rows
			rows.Start = ""
			rows.End = ""
			streams = append(streams, &stream{executor: e, rows: rows, crowded: true})
		}
	}
	return streams
}

// ofCrowded returns a selection of entries as it applies to crowded keys, of which the index tells nothing.
func (x *execution) ofCrowded(s coord.Selection) coord.Selection {
	s.Documents = true
	s.Where = x.Where
	s.InRuns = false
	if !s.Sorts {
		s.OrderBy = x.plan.free
		s.After = x.first
	}
	return s
}

// take returns the fresh result of a stream, or nil, and advances the stream beyond it.
func (x *execution) take(ctx context.Context, s *stream) (*coord.Walked, error) {
	w := s.fresh
	if w == nil {
		return nil, nil
	}
	s.fresh = nil
	if w.Fault != nil {
		return nil, w.Fault
	}
	s.ended = s.ended || w.Ended
	s.walked += w.Rows
	x.walked += w.Rows
	x.matched += w.Count
	if x.progress.misfit == "" {
		x.progress.misfit = w.Misfit
	}

	if w.Last != "" {
		s.last = w.Last
		x.advance(s, w)
	}
	switch {
	// Each of several executors offers a whole page, which is no fault of the query.
	case s.walked > x.maxWalked || (x.walked > x.maxWalked && (x.walksAll() || !w.Complete)):
		return nil, x.tooCostly(ctx)
	case x.matched > maxMatches && x.Count:
		return nil, errTooManyMatches
	}
	return w, nil
}

// advance takes the rows that a walk has passed out of its stream.
func (x *execution) advance(s *stream, w *coord.Walked) {
	if s.crowded {
		s.rows.Start = w.Last + "\x00"
		return
	}
	provesFolder := len(w.Matches) > 0 && x.folderOf(w.Matches[len(w.Matches)-1].Name) == x.folderOf(w.Last)
	s.rows = x.rowsAfter(s.rows, w.Last, provesFolder)
}

// walkOn has the executors of some streams pass their next rows.
func (x *execution) walkOn(ctx context.Context, streams []*stream, selection coord.Selection) error {
	if err := x.probeIfWasteful(ctx, x.walked, x.matched); err != nil {
		return err
	}
	steps := make([]reading.Step, len(streams))
	isPart := make([]bool, len(streams))
	for i, s := range streams {
		s.walk = x.walkOf(&selection, x.walked, len(streams))
		s.walk.Crowded = s.crowded
		if x.races() {
			s.walk.GivesUpAfter = max(3*x.walked/len(streams), firstProbe)
		}
		if selection.Sorts {
			s.walk.ValueBytes = 0 // An earlier walk may have better matches.
		}
		steps[i] = reading.Step{Executor: s.executor, Rows: s.rows, Reverse: x.walksBack(), Walk: s.walk}
		steps[i].Rows.Keys, isPart[i] = x.nextKeys(&s.rows, s.walk.Budget.Names)
	}

	results, err := x.reading.WalkOn(ctx, steps)
	if err != nil {
		return err
	}
	for i, s := range streams {
		s.fresh = &results[i]
		if isPart[i] && s.fresh.Ended {
			s.fresh.Ended = false
			s.fresh.Complete = false
		}
	}
	return nil
}

// nextKeys returns up to some number of the next named keys, and reports whether more follow.
func (x *execution) nextKeys(rows *coord.Rows, most int) (keys []coord.Position, isPart bool) {
	keys = rows.Keys
	if len(keys) == 0 {
		return nil, false
	}
	start := sort.Search(len(keys), func(i int) bool { return keys[i].Key >= rows.Start })
	end := sort.Search(len(keys), func(i int) bool { return rows.End != "" && keys[i].Key >= rows.End })
	if start >= end {
		return keys[:1], false // That key is out of bounds. A walk without any key would pass all names.
	}

	const maxNameBytes = 2 << 20
	keys = keys[start:end]
	n := 0
	for bytes := 0; n < min(len(keys), most, coord.MaxNamedKeys) && bytes < maxNameBytes; n++ {
		bytes += len(keys[n].Key) + len(keys[len(keys)-1-n].Key)
	}
	if x.walksBack() {
		return keys[len(keys)-n:], n < len(keys)
	}
	return keys[:n], n < len(keys)
}

// drain passes all results of some streams to a function.
func (x *execution) drain(
	ctx context.Context, streams []*stream, selection coord.Selection, use func(*coord.Walked) error,
) error {
	streams = slices.Clone(streams)
	for {
		for _, s := range streams {
			w, err := x.take(ctx, s)
			if err == nil && w != nil {
				err = use(w)
			}
			if err != nil {
				return err
			}
		}

		streams = slices.DeleteFunc(streams, func(s *stream) bool { return s.ended })
		if len(streams) == 0 {
			return nil
		}
		if _, err := x.goesOn(ctx, false); err != nil {
			return err
		}
		if err := x.walkOn(ctx, streams, selection); err != nil {
			return err
		}
	}
}

// drainAll is drain for the entries and the crowded keys.
func (x *execution) drainAll(
	ctx context.Context, streams []*stream, selection coord.Selection, use func(*coord.Walked) error,
) error {
	entries := selection
	entries.Through = "" // The rows of the streams end there.
	if err := x.drain(ctx, streams, entries, use); err != nil {
		return err
	}
	if crowded := x.crowdedStreams(); len(crowded) > 0 {
		return x.drain(ctx, crowded, x.ofCrowded(selection), use)
	}
	return nil
}
