package query

import (
	"context"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/collect"
)

// matchBytes is about the memory of a coord.Match, without its name and its value.
const matchBytes = 160

// pager merges the matches of the executors into a page, in the order of their rows.
type pager struct {
	*execution
	queues []*queue
	page   shownKeys

	skipped int    // skipped counts the matches of the offset so far.
	last    string // last is the name of the last match that was taken, or empty.
	folder  string // folder is the last one that was listed.
}

// queue has the matches of a stream that the page has not taken yet.
type queue struct {
	*stream
	matches []coord.Match
	// hasMore is set if the executor has counted further matches, which the page cannot need.
	hasMore bool
}

// shownKeys are the keys of a page, as far as they fit.
type shownKeys struct {
	keys  []coord.Match
	bytes int
	full  bool
}

// show adds a key to a page, and reports false if the page is full instead.
func (x *execution) show(page *shownKeys, m *coord.Match) bool {
	bytes := page.bytes + x.selection.BytesOf(m, x.Prefix)
	page.full = bytes > x.selection.MaxBytes && (len(page.keys) > 0 || x.mayBeEmpty())
	if !page.full {
		page.keys = append(page.keys, *m)
		page.bytes = bytes
	}
	return !page.full
}

// fillPage walks until the page is full, or has run out of time. The offset and the limit apply last, so stale entries
// and filters never end a query.
func (x *execution) fillPage(ctx context.Context, streams []*stream) (*outcome, error) {
	p := &pager{execution: x}
	for _, s := range streams {
		p.queues = append(p.queues, &queue{stream: s})
	}
	if err := p.queueCrowded(ctx); err != nil {
		return nil, err
	}

	for {
		if err := p.receive(ctx); err != nil {
			return nil, err
		}
		starved := p.merge()
		if len(starved) == 0 {
			break
		}

		// Every page must advance, and get past its offset.
		frontier := p.frontier(starved)
		if goesOn, err := p.goesOn(ctx, frontier != "" && p.skipped >= p.Offset); !goesOn {
			p.last = frontier
			return p.outcome(), err
		}
		if err := p.walkOn(ctx, starved, p.rest()); err != nil {
			return nil, err
		}
	}
	err := p.countOn(ctx)
	return p.outcome(), err
}

// queueCrowded sorts the crowded keys that match into a queue of their own.
func (p *pager) queueCrowded(ctx context.Context) error {
	streams := p.crowdedStreams()
	if len(streams) == 0 {
		return nil
	}
	selection := p.ofCrowded(p.selection)
	selection.Sorts = true
	selection.OmitsOffset = false
	best := collect.NewRanking(selection.Offset+selection.Limit, p.Reverse)
	before := p.matched
	if err := p.drain(ctx, streams, selection, p.rankInto(best)); err != nil {
		return err
	}

	matches := best.Best()
	all := &queue{stream: &stream{ended: true}, matches: matches, hasMore: p.matched-before > len(matches)}
	p.queues = append(p.queues, all)
	return nil
}

// receive queues the fresh matches of all streams.
func (p *pager) receive(ctx context.Context) error {
	queued := 0
	for _, q := range p.queues {
		w, err := p.take(ctx, q.stream)
		if err != nil {
			return err
		}
		if w != nil {
			omitted := 0
			if q.walk.OmitsOffset {
				omitted = min(w.Count, q.walk.Offset)
			}
			p.skipped += omitted
			q.matches = w.Matches
			q.hasMore = q.hasMore || w.Count > omitted+len(w.Matches)
			p.payValues(w.Matches)
		}
		queued += len(q.matches)
	}
	return p.reserve(p.page.bytes + matchBytes*(queued+len(p.page.keys)))
}

// merge takes the matches that no further row can precede. It returns the streams that must go on for the next one,
// or none if the page is complete.
func (p *pager) merge() (starved []*stream) {
	for !p.page.full && len(p.page.keys) < p.selection.Limit {
		var next *queue
		for _, q := range p.queues {
			if len(q.matches) > 0 && (next == nil || p.compare(q.matches[0].Name, next.matches[0].Name) < 0) {
				next = q
			}
		}
		for _, q := range p.queues {
			mayPrecede := next == nil || q.last == "" || p.compare(q.last, next.matches[0].Name) < 0
			if len(q.matches) == 0 && !q.ended && mayPrecede {
				starved = append(starved, q.stream)
			}
		}
		if next == nil || len(starved) > 0 {
			return starved
		}
		if p.takeMatch(&next.matches[0]) {
			next.matches = next.matches[1:]
		}
	}
	return nil
}

// takeMatch skips or shows the next match, and reports false if it does not fit.
func (p *pager) takeMatch(m *coord.Match) bool {
	folder := p.folderOf(m.Name)
	switch {
	case folder != "" && folder == p.folder: // Another executor has proved it too.
	case p.skipped < p.selection.Offset:
		p.skipped++
	case !p.show(&p.page, m):
		return false
	}
	p.last = m.Name
	p.folder = folder
	return true
}

// frontier returns the name up to which all executors have passed their rows, or "" if one has not begun.
func (p *pager) frontier(starved []*stream) string {
	if slices.ContainsFunc(starved, func(s *stream) bool { return s.last == "" }) {
		return p.last
	}
	return slices.MinFunc(starved, func(a, b *stream) int { return p.compare(a.last, b.last) }).last
}

// rest returns the selection of what the page still lacks.
func (p *pager) rest() coord.Selection {
	s := p.selection
	s.Offset -= p.skipped
	s.Limit -= len(p.page.keys)
	s.MaxBytes -= p.page.bytes
	s.CountUpTo = max(s.CountUpTo-p.matched, 0)
	s.OmitsOffset = len(p.queues) == 1
	return s
}

// countOn walks beyond a complete page, until it has its total.
func (p *pager) countOn(ctx context.Context) error {
	for p.matched < p.CountUpTo {
		var open []*stream
		for _, q := range p.queues {
			if !q.ended {
				open = append(open, q.stream)
			}
		}
		if len(open) == 0 {
			return nil
		}

		s := p.selection
		s.Offset = 0
		s.Limit = 0
		s.CountUpTo = p.CountUpTo - p.matched
		if _, err := p.goesOn(ctx, false); err != nil {
			return err
		}
		if err := p.walkOn(ctx, open, s); err != nil {
			return err
		}
		for _, q := range p.queues {
			w, err := p.take(ctx, q.stream)
			if err != nil {
				return err
			}
			q.hasMore = q.hasMore || (w != nil && w.Count > 0)
		}
	}
	return nil
}

func (p *pager) outcome() *outcome {
	o := &outcome{shown: p.page.keys, full: p.page.full, last: p.last, total: min(p.matched, p.CountUpTo)}
	o.count = p.skipped + len(o.shown) - min(p.skipped, p.Offset)
	o.results = max(p.skipped+len(o.shown), o.total)
	o.pastFolder = p.folder != "" && p.folder == p.folderOf(p.last)
	if o.last == "" {
		o.last = p.first
		o.pastFolder = p.names.After != nil && p.names.After.PastFolder
	}

	inListedFolder := func(m coord.Match) bool { return p.folder != "" && p.folderOf(m.Name) == p.folder }
	o.ended = !slices.ContainsFunc(p.queues, func(q *queue) bool {
		isEmpty := len(q.matches) == 0 || (len(q.matches) == 1 && inListedFolder(q.matches[0]))
		return !q.ended || q.hasMore || !isEmpty
	})
	return o
}
