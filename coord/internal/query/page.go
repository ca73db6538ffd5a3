package query

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/moment"
	"github.com/pairdb/coordinator/coord/term"
)

const (
	// maxPageBytes limits the keys and values of a page with several keys, and the values that are read at once.
	maxPageBytes = 3 << 20
	// maxStretch limits the entries or names of one scan.
	maxStretch = 4096
	// maxMatches limits the keys of a count, those that an offset skips, and the entries of a sort or a total.
	maxMatches = 4_000_000
)

// stretch is a part of the query's order, of which every match is among the candidates.
type stretch struct {
	candidates []candidate
	unnamed    int    // unnamed counts the matches of a summary, which has no candidates.
	end        string // end is the last name in the stretch, or empty if nothing follows.
}

// source is the names or the index from which a page takes its keys.
type source interface {
	// next returns the stretch after a name, or the first one if the name is empty. It has about limit rows.
	next(ctx context.Context, after string, limit int) (stretch, error)
	// rows returns the range from one name, excluded, to another, included. Either is empty if there is no such bound.
	rows(after, last string) coord.Rows
}

// candidate is a key that may belong to the page.
type candidate struct {
	name string // name is its place in the order of the source.
	rank string // rank is the place of a matching key in the order of the result, if the page sorts.
	key  string
	content
	// In an aggregate, a matching key has its share, or else the document from which to build that.
	share    *share
	document []byte
	state    state
}

// content is what a page can show of a key.
type content struct {
	coord.KeyMetadata
	valueType coord.ValueType
	clock     coord.Clock
	value     []byte
	valued    bool // valued is set if the page has kept the value.
}

// state is what a page knows of a candidate.
type state uint8

const (
	unread   state = iota // Only a quorum read can tell. KeyMetadata.Size is a guess, or coord.UnknownSize.
	matching              // The content is of a committed version that matches.
	rejected
)

// page is a page that is being filled. It implements moment.Page.
type page struct {
	*query
	result
	runState
	source  source
	reading *moment.Reading

	plan     *plan    // plan is nil unless the source is an index.
	fields   []string // fields are those that the filter and the plan need of a value.
	document term.Document

	// The page has decided all keys after the name first, up to the name last. ended is set if nothing follows.
	first, last string
	ended       bool
	// walked counts the candidates that the page has passed, and matched those among them that have matched.
	walked, matched int
	maxWalked       int
	probes          []probe
	summarizes      bool // summarizes is set while the page may count by summaries (summary.go).

	// sorts is set if the source lacks the order of the result. The page then walks all of the source, and leaves out
	// the ranks up to after.
	sorts bool
	after string

	// fault is why a key cannot be judged, or counted in groups. A part would look like the whole, so the page fails.
	fault error
	// hasMarks is set once a node has said that the plan's index has marked keys (misfits.go).
	hasMarks atomic.Bool

	sizeToCome int // sizeToCome is the size that is assumed of an unknown value.
}

// newPage returns a page without a source and a reading.
func (q *query) newPage(plan *plan) *page {
	q.misfit = nil
	p := &page{query: q, plan: plan, fields: q.filter.Fields(), sizeToCome: firstSizeToCome}
	p.document.Format = q.format
	p.document.ForChange = q.ForChange
	p.document.Spend = func(bytes int) error {
		q.budget.receive(bytes)
		return nil
	}
	p.addFields(q.plain)
	if plan != nil {
		p.addFields(plan.free)
	}
	if q.aggregates() {
		p.runFields, p.inRuns = q.groupingFields(plan)
	}

	p.maxWalked = cmp.Or(q.MaxVisited, math.MaxInt32)
	p.sorts = q.needsSort(plan)
	if p.sorts || q.CountUpTo > 0 {
		p.best = p.newRanking()
		p.maxWalked = min(p.maxWalked, maxMatches)
	}

	switch {
	case q.After == nil:
	case p.sorts:
		p.after = q.After.Name
	case q.ByKey && plan != nil:
		p.first = coord.EntryName("", q.After.Name)
	default:
		p.first = q.After.Name
	}
	p.last = p.first
	return p
}

func (p *page) addFields(fields []string) {
	for _, field := range fields {
		if !slices.Contains(p.fields, field) {
			p.fields = append(p.fields, field)
		}
	}
}

// room returns how many more keys the page takes, with those of its offset and of its total.
func (p *page) room() int {
	if p.Limit == 0 || p.sorts {
		return math.MaxInt32
	}
	return max(p.Offset+p.Limit, p.CountUpTo) - p.reading.Len()
}

// total returns coord.QueryPage.Total.
func (p *page) total() int { return min(p.reading.Len(), p.CountUpTo) }

// skipping reports whether the next match still belongs to the offset.
func (p *page) skipping() bool { return !p.sorts && p.reading.Len() < p.Offset }

// onlyCounts reports whether the next match lies beyond the keys that the page shows, and counts for its total.
func (p *page) onlyCounts() bool {
	return !p.sorts && p.CountUpTo > 0 && p.reading.Len() >= p.Offset+p.Limit
}

// parses reports whether the page must look into the value of a committed candidate.
func (p *page) parses() bool {
	if p.plan == nil {
		return !p.listing
	}
	return len(p.plan.rest) > 0 || p.plan.marks || p.aggregates() || (p.sorts && !p.ByKey)
}

// needsValues reports whether the nodes should send values with the next stretch.
func (p *page) needsValues() bool {
	return p.parses() || (p.returnsValues() && !p.skipping() && !p.onlyCounts())
}

// lacksValue reports whether the page cannot show a key without reading its value.
func (p *page) lacksValue(key string, c *content) bool {
	switch {
	case c.valued || p.Count || p.folderOf(key) != "":
		return false
	case !p.listing:
		return p.Values
	}
	// The size that a client sees of a collection is that of its JSON.
	unsized := c.Size == coord.UnknownSize || c.valueType != coord.TypeString
	return (p.Values && !p.names.ShortValues) || (p.names.Metadata && unsized)
}

// Rows implements moment.Page.
func (p *page) Rows() coord.Rows {
	if p.ended {
		return p.source.rows(p.first, "")
	}
	return p.source.rows(p.first, p.last)
}

// Fill implements moment.Page. It takes stretches until the page is full, or has run out of time. The offset and the
// limit apply last, so stale entries, filters and keys that have left never end a query.
func (p *page) Fill(ctx context.Context) error {
	for stretches := 0; ; stretches++ {
		if err := p.arrange(ctx); err != nil {
			return err
		}
		if p.ended || p.full || p.room() <= 0 {
			return nil
		}

		// Every page must advance.
		if p.last != p.first {
			if p.races() {
				if err := p.probeReserve(ctx, p.walked); err != nil {
					return err
				}
			}
			if goesOn, err := p.goesOn(ctx); !goesOn {
				return err
			}
			if err := p.reading.KeepUp(ctx, p); err != nil {
				return err
			}
		}
		s, err := p.source.next(ctx, p.last, p.stretchSize(stretches))
		if err != nil {
			return err
		}
		if err := p.take(ctx, s); err != nil {
			return err
		}
	}
}

// stretchSize returns how many rows to ask for, after a number of stretches.
func (p *page) stretchSize(earlier int) int {
	wanted := p.room()
	if earlier > 0 {
		// This is twice as much as would fill the page, if the same share were left out again.
		wanted = 2 * wanted * (1 + p.budget.cost.Visited/(p.reading.Len()+1))
	}
	switch {
	case p.parses() || p.sorts:
	case p.skipping():
		wanted = min(wanted, p.Offset-p.reading.Len()) // These come without their values.
	case p.CountUpTo > 0 && p.needsValues():
		wanted = min(wanted, p.Offset+p.Limit-p.reading.Len()) // Only these come with their values.
	}
	if p.samplesRuns() {
		wanted = min(wanted, sampledEntries)
	}
	if p.races() {
		wanted = min(wanted, max(p.walked, firstProbe))
	}
	wanted = min(wanted, p.maxWalked-p.walked+1) // One more shows whether the source ends at the limit.
	return max(min(wanted, maxStretch, p.budget.affordableEntries(p.needsValues())), 1)
}

// goesOn waits until the tenant has paid for the work so far, and reports false if the page must end instead. Only a
// page that has to be whole fails then.
func (p *page) goesOn(ctx context.Context) (bool, error) {
	switch {
	case p.seeksMisfit():
		return !p.budget.usedUp(), nil
	case p.mayEnd() && time.Now().After(p.ends):
		return false, nil
	case !p.budget.usedUp():
		return true, nil
	}
	err := p.budget.renew(ctx, 0)
	if err != nil && p.mayEnd() {
		return false, nil
	}
	return err == nil, err
}

// mayEnd reports whether the page may end before it is full. A read of many keys does so only if the tenant's rates
// hold it back, because no repetition would get further.
func (p *page) mayEnd() bool {
	if p.readsManyKeys() {
		return p.budget.waited
	}
	return !p.Whole && !p.skipping() && p.best == nil
}

// take adds the first matching candidates of a stretch to the page. A page that has not advanced yet passes at least
// one, and a full page none after its last key.
func (p *page) take(ctx context.Context, s stretch) error {
	// The last candidates may lie beyond the page. They are marked too, so that several can be read at once.
	// A ranking knows only in the end which values it needs.
	skipped := p.Offset - p.reading.Len()
	for i := 0; i < len(s.candidates) && p.best == nil; i++ {
		if c := &s.candidates[i]; c.state == matching && i >= skipped && p.lacksValue(c.key, &c.content) {
			c.state = unread
		}
	}

	if err := p.takeUnnamed(ctx, s.unnamed); err != nil {
		return err
	}
	for i := range s.candidates {
		if p.walked == p.maxWalked {
			return p.errTooCostly(ctx)
		}
		c := &s.candidates[i]
		if p.reliesOnRun(c) && !p.lastRun.has(c.name) {
			c.state = unread // The first key of its run has changed.
		}
		for c.state == unread && p.fault == nil { // A value that is larger than expected needs a second read.
			if !p.fits(c) {
				return nil
			}
			if p.last != p.first && p.budget.usedUp() {
				return nil // Fill decides whether the page goes on.
			}
			if err := p.read(ctx, p.nextReads(s.candidates[i:])); err != nil {
				return err
			}
		}
		if p.fault != nil {
			return p.fault // The groups that have caused the fault may be too large to build.
		}

		if c.state == matching {
			if !p.fits(c) {
				return nil
			}
			p.add(c)
			p.matched++
		}
		p.walked++
		p.last = c.name
		if p.room() <= 0 && (i < len(s.candidates)-1 || s.end != "") {
			return p.fault
		}
	}
	p.ended = s.end == ""
	p.last = cmp.Or(s.end, p.last)
	return p.fault
}

// fits reports whether the page has the bytes for a candidate, and is full otherwise. That spares the read of a value
// which is too large.
func (p *page) fits(c *candidate) bool {
	if p.Limit == 0 || p.skipping() || p.best != nil {
		return true
	}
	bytes := p.bytes + len(c.key) + c.share.bytes()
	if p.returnsValues() && (c.valued || p.lacksValue(c.key, &c.content)) {
		bytes += c.Size
	}
	p.full = (p.bytes > 0 || p.mayBeEmpty()) && bytes > p.maxBytes()
	return !p.full
}

var errTooManyMatches = fmt.Errorf("%w: more than %d keys match; add a bound to count them in parts, or keep a "+
	"running total", coord.ErrInvalidRequest, maxMatches)

// reserve makes sure that the tenant has the memory for some bytes that are about to be fetched, beside the result.
func (p *page) reserve(bytes int) error {
	return p.budget.reserve(p.result.memory() + p.reading.Bytes() + bytes)
}

// trust decides a candidate whose metadata and value are those of a committed, live version.
func (p *page) trust(c *candidate, value []byte, valued bool) {
	p.budget.receive(len(value))
	if p.parses() && !p.matches(c.key, value) {
		c.state = rejected
		return
	}
	p.accept(c, value, valued)
}

func (p *page) accept(c *candidate, value []byte, valued bool) {
	c.state = matching
	if p.sorts {
		c.rank = p.rankOf(c.key)
	}
	if p.aggregates() && p.fault == nil {
		p.fault = p.noteShare(c, value)
	}
	if !valued {
		return
	}
	c.Size = len(value)
	// The value of a collection tells its size for a client.
	wanted := p.returnsValues() && (!p.names.ShortValues || len(value) <= coord.ShortValueBytes)
	if wanted || (p.names.Metadata && c.valueType != coord.TypeString) {
		c.value = value
		c.valued = true
	}
}
