package query

import (
	"context"
	"math"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/reading"
)

// payValues spends the values of some matches, unless the walk has paid for parsing them.
func (x *execution) payValues(matches []coord.Match) {
	if x.selection.Documents {
		return
	}
	bytes := 0
	for i := range matches {
		bytes += len(matches[i].Value)
	}
	x.budget.receive(bytes)
}

// fetchValues gives the keys of a page the values that the walks have left out, from the same snapshots.
// If the tenant's rates cannot pay for all, a page that may end early does so.
func (x *execution) fetchValues(ctx context.Context, o *outcome) error {
	var lacking []int
	bytes := 0
	for i := range o.shown {
		m := &o.shown[i]
		bytes += matchBytes + x.selection.BytesOf(m, x.Prefix)
		if !m.Valued && x.selection.Shows(m, x.Prefix) {
			lacking = append(lacking, i)
		}
	}
	if err := x.reserve(bytes); err != nil {
		return err
	}
	x.held += bytes

	for len(lacking) > 0 {
		if goesOn, err := x.goesOn(ctx, lacking[0] > 0); !goesOn {
			o.endBefore(lacking[0], x.query)
			return err
		}
		if err := x.fetch(ctx, x.nextValues(o, lacking)); err != nil {
			return err
		}
		lacking = slices.DeleteFunc(lacking, func(i int) bool { return o.shown[i].Valued })
	}
	return nil
}

// endBefore takes back the keys from one on, if that is not the first.
func (o *outcome) endBefore(i int, q *query) {
	if i == 0 {
		return
	}
	o.shown = o.shown[:i]
	o.count = i
	o.last = o.shown[i-1].Name
	o.pastFolder = q.folderOf(o.last) != ""
	o.ended = false
	o.full = false
}

// nextValues returns the first of some keys whose values the budget can pay for, and at least one.
func (x *execution) nextValues(o *outcome, lacking []int) (next []*coord.Match) {
	room := coord.Work{Names: x.budget.namesLeft(), Bytes: min(x.budget.bytesLeft(), maxPageBytes)}
	for _, i := range lacking[:min(len(lacking), coord.MaxNamedKeys)] {
		own := workOf(&o.shown[i])
		room.Names -= own.Names
		room.Bytes -= own.Bytes
		if min(room.Names, room.Bytes) < 0 && len(next) > 0 {
			break
		}
		next = append(next, &o.shown[i])
	}
	return next
}

// fetch reads the values of some matches. An executor may leave some for a further call.
func (x *execution) fetch(ctx context.Context, matches []*coord.Match) error {
	byKey := make(map[string]*coord.Match, len(matches))
	keys := make([]coord.Position, len(matches))
	var work coord.Work
	for i, m := range matches {
		byKey[m.Key()] = m
		keys[i] = coord.Position{Token: m.Token, Key: m.Key()}
		work.Names += workOf(m).Names
		work.Bytes += workOf(m).Bytes
	}
	slices.SortFunc(keys, coord.ByName.Compare)

	walk := coord.Walk{Budget: work, ValueBytes: work.Bytes}
	walk.Selection = coord.Selection{Limit: len(keys), MaxBytes: math.MaxInt, MaxValue: math.MaxInt32}
	var steps []reading.Step
	for _, e := range x.reading.Executors {
		if own := e.Keys(keys); len(own) > 0 {
			rows := coord.Rows{Keyspace: x.tenant.Keyspace, Keys: own}
			steps = append(steps, reading.Step{Executor: e, Rows: rows, Walk: walk})
		}
	}
	results, err := x.reading.WalkOn(ctx, steps)
	if err != nil {
		return err
	}

	for i := range results {
		w := &results[i]
		x.payValues(w.Matches)
		for _, found := range w.Matches {
			if m := byKey[found.Name]; m != nil && found.Valued && found.Change == m.Change {
				m.Value = found.Value
				m.Valued = true
			}
		}
		isMissing := func(key coord.Position) bool { return key.Key <= w.Last && !byKey[key.Key].Valued }
		if w.Last == "" || slices.ContainsFunc(steps[i].Rows.Keys, isMissing) {
			return coord.Invariant("a snapshot lacks the value of one of its rows")
		}
	}
	return nil
}
