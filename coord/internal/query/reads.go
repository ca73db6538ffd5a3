package query

import (
	"context"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

const (
	// maxReadsAtOnce limits the concurrent reads of one page.
	maxReadsAtOnce = 32
	// firstSizeToCome is the size that is assumed of an unknown value, until the page has read some.
	firstSizeToCome = 64 << 10
)

// window is some candidates that are read at once.
type window struct {
	candidates []*candidate
	maxValue   int // maxValue is the size up to which each read fetches its value.
}

// bytes returns the memory that the values of the reads can take.
func (w *window) bytes() int { return len(w.candidates) * w.maxValue }

// nextReads returns the first unread candidates, as many as can be read at once, and at least one.
func (p *page) nextReads(candidates []candidate) (w window) {
	most := max(min(maxReadsAtOnce, p.budget.readsLeft()), 1)
	room := min(maxPageBytes, p.budget.bytesLeft())
	for i := 0; i < len(candidates) && len(w.candidates) < most; i++ {
		c := &candidates[i]
		if c.state != unread {
			continue
		}
		size := c.Size
		if size == coord.UnknownSize {
			size = p.sizeToCome
		}

		// A value may have grown a little since a node has told its size.
		maxValue := max(w.maxValue, min(size+size/8, coord.MaxValueBytes), coord.ShortValueBytes)
		if len(w.candidates) > 0 && (len(w.candidates)+1)*maxValue > room {
			break
		}
		w = window{append(w.candidates, c), maxValue}
	}
	return w
}

// Reread implements moment.Page.
func (p *page) Reread(ctx context.Context, keys []string) error {
	candidates := make([]candidate, len(keys))
	for i, key := range keys {
		candidates[i].key = key
		candidates[i].Size = coord.UnknownSize
	}
	for len(candidates) > 0 && p.fault == nil {
		if err := p.budget.renew(ctx, len(candidates)); err != nil {
			return err
		}
		if err := p.read(ctx, p.nextReads(candidates)); err != nil {
			return err
		}
		candidates = slices.DeleteFunc(candidates, func(c candidate) bool { return c.state != unread })
	}
	return p.fault
}

// read decides some candidates by quorum reads. A candidate whose value is larger than expected stays unread, with a
// size that any value fits into.
func (p *page) read(ctx context.Context, w window) error {
	if err := p.reserve(w.bytes()); err != nil {
		return err
	}
	found := make([]coord.KeyVersion, len(w.candidates))
	for i, c := range w.candidates {
		found[i] = coord.KeyVersion{Key: c.key, Undecided: true}
	}
	limit := w.maxValue
	if limit == coord.MaxValueBytes {
		limit = 0 // A collection may be stored in more bytes, and must not be read again and again.
	}

	// A read trusts an expiry that lies before its start. A later one may have been extended meanwhile.
	at := p.reading.At()
	p.budget.read(len(found))
	omitted, err := p.Settle(ctx, p.budget.meter, p.Tenant, found, limit)

	bytes := 0
	p.sizeToCome /= 2 // The window for unknown values doubles, as long as they turn out to be small.
	for i := range found {
		bytes += len(found[i].Version.Value)
		p.sizeToCome = max(p.sizeToCome, len(found[i].Version.Value))
	}
	p.budget.fetch(bytes)
	if err != nil {
		return err
	}

	decideAll := func() {
		for i, c := range w.candidates {
			p.decide(c, &found[i].Version, omitted[i], found[i].Version.Live(at))
		}
	}
	if deadline, ok := ctx.Deadline(); ok && bytes > coord.CheapBytes && !p.listing {
		return coord.Compute(ctx, p.budget.meter, deadline, 0, decideAll) // The values' memory is reserved.
	}
	decideAll()
	return nil
}

// decide gives a candidate the version that a read has found, perhaps without its value.
func (p *page) decide(c *candidate, v *coord.Version, omitted, live bool) {
	found := content{
		KeyMetadata: coord.KeyMetadata{Change: v.Change(), Size: coord.UnknownSize, Expires: v.Expires},
		valueType:   v.Type, clock: v.Clock,
	}
	if omitted && live && (!p.listing || p.lacksValue(c.key, &found)) {
		c.Size = coord.MaxValueBytes
		return
	}
	c.state = rejected
	if !p.reading.Saw(c.key, &v.Head) {
		return
	}

	expected := c.name
	c.content = found
	if live && (p.listing || (v.Type == coord.TypeString && p.matches(c.key, v.Value))) {
		c.name = c.key
		if p.plan != nil {
			c.name = coord.EntryName(p.document.Join(p.plan.free), c.key)
		}
		p.accept(c, v.Value, !omitted)
	}
	if c.state == matching && c.name == expected {
		return // The stretch has the key at its place.
	}

	// The key had no place yet, or the entry was of another version.
	p.place(*c)
	c.name = expected
	c.state = rejected
}
