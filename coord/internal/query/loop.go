package query

import (
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
)

// A write can move a key across the cursor of a loop, unless the loop is in the order of names. So a loop has three
// kinds of requests. The first gets an ordinary page, so that leaving early stays cheap, and its cursor has the hashes
// of that page's keys. The second collects all other matching names at one moment, and returns them as cursors. Each
// further request reads the keys of one such cursor, and filters them again.

const (
	// maxLoopNames and maxLoopBytes limit the names that a loop collects.
	maxLoopNames = 1_000_000
	maxLoopBytes = 24 << 20
)

var errLongLoop = fmt.Errorf("%w: the loop would have to remember more than %d keys or %d MiB of names; "+
	"add a bound or a limit, set scan, or turn the pages yourself with query_page",
	coord.ErrInvalidRequest, maxLoopNames, maxLoopBytes>>20)

// hashOfKey is the same on all coordinators.
func hashOfKey(key string) uint64 {
	hash := fnv.New64a()
	_, _ = hash.Write([]byte(key)) // A hash never fails.
	return hash.Sum64()
}

// prepareLoop turns the second or a later request of a loop into the page that it needs.
func (q *query) prepareLoop() {
	if q.After != nil {
		q.CountUpTo = 0 // A loop repeats it, and has got the total with its first page.
	}
	switch after := q.After; {
	case after == nil:
	case after.Collects:
		q.wanted = q.Limit
		q.Limit = min(q.Limit, maxLoopNames+1) + len(after.Seen)
		q.Count = true
		q.Whole = true
	case len(after.Keys) > 0:
		q.names.Keys = nil
		for _, name := range after.Keys {
			q.names.Keys = append(q.names.Keys, q.Prefix+name)
		}
		slices.Sort(q.names.Keys)
		q.names.Keys = slices.Compact(q.names.Keys)
		q.Scan = true
		q.Candidates = nil
		q.MaxVisited = 0
		q.OrderBy = nil // The cursor has the order.
		q.inverted = nil
		q.Reverse = false
		q.Offset = 0
		q.Limit = len(q.names.Keys)
		q.Whole = true
	default:
		q.Offset = 0 // A loop repeats its offset, which a place in the order has passed already.
	}
}

// collects reports whether the request is the second of a loop.
func (q *query) collects() bool { return q.After != nil && q.After.Collects }

// loopPage returns the final page of any query, with the cursors of a loop where it needs them.
func (q *query) loopPage(o *outcome) (coord.QueryPage, error) {
	switch {
	case q.collects():
		return q.collectedNames(o)
	case q.After != nil && len(q.After.Keys) > 0:
		return q.namedKeys(o), nil
	}

	page := q.queryPage(o)
	byName := q.ByKey || (!o.sorts && (o.plan == nil || len(o.plan.free) == 0))
	if !q.Loop || q.After != nil || page.Next == nil || byName {
		return page, nil
	}
	collects := q.cursor(o)
	collects.Collects = true
	for _, key := range page.Keys {
		collects.Seen = append(collects.Seen, hashOfKey(key))
	}
	page.Next = nil
	page.Rest = []coord.QueryCursor{*collects}
	return page, nil
}

// collectedNames returns the cursors for all keys that the first page has not shown.
func (q *query) collectedNames(o *outcome) (page coord.QueryPage, _ error) {
	seen := slices.Sorted(slices.Values(q.After.Seen))
	var names, allBytes, nameBytes int
	var work coord.Work
	// The page of a cursor is whole, or it would lose the order. So the tenant's rates must pay for it in time.
	most := coord.Work{Names: q.budget.size.Names, Bytes: min(q.budget.size.Bytes, maxPageBytes)}
	for i := range o.shown {
		m := &o.shown[i]
		if _, shown := slices.BinarySearch(seen, hashOfKey(m.Key())); shown || names == q.wanted {
			continue
		}
		// A cursor omits the prefix, so that no name leads outside of a grant.
		name := strings.TrimPrefix(m.Key(), q.Prefix)
		names++
		allBytes += len(name) + 1
		if names > maxLoopNames || allBytes > maxLoopBytes {
			return coord.QueryPage{}, errLongLoop
		}

		nameBytes += len(name) + 1
		own := workOf(m)
		work.Names += own.Names
		work.Bytes += own.Bytes
		last := len(page.Rest) - 1
		fits := nameBytes <= coord.MaxCursorBytes && work.Names <= most.Names && work.Bytes <= most.Bytes
		if last < 0 || !fits || len(page.Rest[last].Keys) == coord.MaxCursorKeys {
			page.Rest = append(page.Rest, *q.cursor(o))
			nameBytes = len(name) + 1
			work = own
			last++
		}
		page.Rest[last].Keys = append(page.Rest[last].Keys, name)
	}
	return page, nil
}

// workOf estimates what it costs to list a key with its value. A long value needs a read.
func workOf(m *coord.Match) coord.Work {
	work := coord.Work{Names: 1, Bytes: len(m.Key()) + m.Size}
	if m.Size > coord.ShortValueBytes {
		work.Names += coord.NamesPerOperation
	}
	return work
}

// namedKeys returns the keys of a cursor that still match, in the cursor's order.
func (q *query) namedKeys(o *outcome) coord.QueryPage {
	places := make(map[string]int, len(q.After.Keys))
	var rest []string // The values may have outgrown the page.
	for i, name := range q.After.Keys {
		places[q.Prefix+name] = i
		if !o.ended && q.Prefix+name > o.last {
			rest = append(rest, name)
		}
	}
	slices.SortFunc(o.shown, func(a, b coord.Match) int { return places[a.Name] - places[b.Name] })

	page := q.queryPage(o)
	page.Next = nil
	if len(rest) > 0 {
		page.Next = &coord.QueryCursor{Query: q.hash, Keys: rest}
	}
	return page
}
