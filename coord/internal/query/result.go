package query

import (
	"context"
	"slices"

	"github.com/pairdb/coordinator/coord"
)

// result has the keys that a page has found. Any of them can still leave, or move to another place, until the page is
// final. The moment.Reading knows which keys these are, and their versions.
type result struct {
	// found has the keys in order, with those of the offset. A count without a limit needs none of them.
	found []match
	// best takes the place of found until the page is final, if the page has a sort or a total.
	best *ranking
	// replaced has the keys whose elements of found are outdated, each with its new element, or with a zero one.
	replaced map[string]match

	// placed has the keys of an index that a read has placed. That replaces all that the nodes show of them.
	placed map[string]bool
	ahead  map[string]candidate // ahead has those among them that match, and lie beyond the page's last name.

	folders map[string]string // folders has the live key that proves each folder of a listing.
	tally   tally

	bytes     int  // bytes is the size of the keys and values that the page shows.
	nameBytes int  // nameBytes is the size of the names in found.
	full      bool // full is set if the next key would exceed the page's bytes.
	grown     bool // grown is set if a read has added a key, whatever its size.
	unproven  bool // unproven is set once a folder has lost its proof.
}

// match is a key in a page's result.
type match struct {
	name    string
	size    int32    // size is that of the value.
	content *content // content is nil in a count, and for the keys of the offset.
}

func (m *match) key() string { return coord.KeyOfEntry(m.name) }

// shownBytes returns what a key adds to the response.
func (m *match) shownBytes() int {
	if m.content == nil {
		return 0
	}
	return len(m.key()) + len(m.content.value)
}

// memory estimates the bytes that the result holds.
func (r *result) memory() int {
	const matchBytes = 32
	if r.best != nil {
		return r.best.bytes + r.best.valueBytes
	}
	return r.bytes + r.nameBytes + matchBytes*len(r.found) + r.tally.memory()
}

// Ignores implements moment.Page. A name beyond the range is neither checked nor claimed, and only a scan brings it in.
func (p *page) Ignores(key string) bool {
	return p.inProvenFolder(key) || (p.plan == nil && !p.hasPassed(key))
}

// inProvenFolder reports whether another live key proves the folder of a key, whatever happens to this one.
func (p *page) inProvenFolder(key string) bool {
	if p.folders == nil {
		return false
	}
	proof, listed := p.folders[p.folderOf(key)]
	return listed && proof != key
}

// Release implements moment.Page.
func (p *page) Release(key string) bool {
	if _, isAhead := p.ahead[key]; isAhead {
		return false
	}
	delete(p.placed, key)
	return true
}

// add puts a matching candidate into the result, in the place of any earlier version.
func (p *page) add(c *candidate) {
	if p.inProvenFolder(c.key) {
		return
	}
	if p.reading.Has(c.key) {
		p.remove(c.key)
	}
	if p.best != nil {
		p.rank(c)
		return
	}

	m := match{name: c.name, size: int32(c.Size)}
	// A read may have put the key anywhere, and trim decides whether that is within the offset.
	n := len(p.found)
	_, outdated := p.replaced[c.key]
	inOrder := !outdated && (n == 0 || p.compare(p.found[n-1].name, m.name) < 0)
	if !p.Count && (!p.skipping() || !inOrder) {
		m.content = new(c.content)
	}

	p.reading.Keep(c.key, c.Change, c.Expires)
	if folder := p.folderOf(c.key); folder != "" {
		p.folders[folder] = c.key
	}
	if p.aggregates() && p.fault == nil {
		p.fault = p.countInGroups(c)
	}
	if p.reading.Len() > maxMatches {
		p.fault = errTooManyMatches
	}
	if p.Limit == 0 {
		return
	}

	p.bytes += m.shownBytes()
	p.nameBytes += len(m.name)
	if inOrder {
		p.found = append(p.found, m)
	} else {
		p.replace(c.key, m)
	}
}

// remove takes a key out of the result.
func (p *page) remove(key string) {
	p.forget(key)
	switch {
	case p.best != nil:
		p.best.remove(key)
	case p.Limit > 0:
		p.replace(key, match{})
	}
}

// forget is remove for a caller that changes found itself.
func (p *page) forget(key string) {
	p.reading.Drop(key)
	p.tally.remove(p.reading.Hash(key))
	if folder := p.folderOf(key); folder != "" {
		delete(p.folders, folder)
	}
}

func (r *result) replace(key string, m match) {
	if r.replaced == nil {
		r.replaced = map[string]match{}
	}
	r.replaced[key] = m
}

// place gives the page the result of a read, wherever that puts the key.
func (p *page) place(c candidate) {
	if p.reading.Has(c.key) {
		p.remove(c.key)
		// The nodes have left out the other keys of the folder.
		p.unproven = p.unproven || (c.state != matching && p.folderOf(c.key) != "")
	}
	if p.plan != nil {
		if p.placed == nil {
			p.placed = map[string]bool{}
			p.ahead = map[string]candidate{}
		}
		p.placed[c.key] = true
		delete(p.ahead, c.key)
	}

	switch {
	case c.state != matching || (p.first != "" && p.compare(c.name, p.first) <= 0):
	case p.hasPassed(c.name):
		p.add(&c)
		p.grown = true
	case p.plan != nil:
		if len(c.value)+len(c.document)+c.share.bytes() > coord.ShortValueBytes {
			// The values of all opaque keys could fill the memory. Few of them reach the page, and are read again.
			c = candidate{name: c.name, key: c.key}
		}
		p.ahead[c.key] = c
	}
}

// hasPassed reports whether a name lies before the end of the page's range.
func (p *page) hasPassed(name string) bool {
	return p.ended || (p.last != "" && p.compare(name, p.last) <= 0)
}

// arrange brings the result in order after reads, and reads what it then lacks.
func (p *page) arrange(ctx context.Context) error {
	for {
		if p.unproven {
			return p.reading.Restart()
		}
		var lacking []string
		for key, c := range p.ahead {
			switch {
			case !p.hasPassed(c.name):
				continue
			case c.state == unread:
				lacking = append(lacking, key)
			default:
				p.add(&c)
				p.grown = true
			}
			delete(p.ahead, key)
		}
		if p.replaced != nil || len(p.found) > p.Offset+p.Limit || p.grown {
			p.merge()
			p.trim()
		}

		for i := min(p.Offset, len(p.found)); i < len(p.found) && !p.Count; i++ {
			if m := &p.found[i]; m.content == nil || p.lacksValue(m.key(), m.content) {
				lacking = append(lacking, m.key()) // The key has moved out of the offset.
			}
		}
		if p.tally.lacksExtreme() && len(lacking) == 0 && p.fault == nil {
			return p.beginAgain()
		}
		if p.best != nil && len(lacking) == 0 {
			var err error
			if lacking, err = p.lackingInRanking(); err != nil {
				return err
			}
		}
		if len(lacking) == 0 || p.fault != nil {
			return p.failure()
		}
		if err := p.Reread(ctx, lacking); err != nil {
			return err
		}
	}
}

// failure returns why the result so far cannot be kept, or nil.
func (p *page) failure() error {
	if p.fault != nil {
		return p.fault
	}
	return p.reserve(0)
}

// merge applies the replaced keys to found.
func (p *page) merge() {
	p.found = slices.DeleteFunc(p.found, func(m match) bool {
		_, outdated := p.replaced[m.key()]
		return outdated
	})
	for _, m := range p.replaced {
		if m.name != "" {
			p.found = append(p.found, m)
		}
	}
	p.replaced = nil
	p.grown = false
	slices.SortFunc(p.found, func(a, b match) int { return p.compare(a.name, b.name) })
}

// trim ends the page's range at the last key that fits. Changes beyond that key then cost no further round.
func (p *page) trim() {
	if p.Limit == 0 {
		return
	}
	p.bytes = p.tally.bytes
	p.nameBytes = 0
	p.full = false
	kept := 0
	for ; kept < min(len(p.found), p.Offset+p.Limit); kept++ {
		m := &p.found[kept]
		if kept < p.Offset {
			m.content = nil
		}
		if m.content != nil && kept > p.Offset && p.bytes+m.shownBytes() > p.maxBytes() {
			p.full = true
			break
		}
		p.bytes += m.shownBytes()
		p.nameBytes += len(m.name)
	}
	if kept == len(p.found) {
		return
	}

	for _, m := range p.found[kept:] {
		key := m.key()
		p.forget(key)
		if p.placed[key] {
			p.ahead[key] = candidate{name: m.name, key: key}
		}
	}
	p.found = slices.Delete(p.found, kept, len(p.found))
	p.last = p.found[kept-1].name
	p.ended = false
}

// shown returns the keys after the offset.
func (p *page) shown() []match { return p.found[min(p.Offset, len(p.found)):] }

// outcome returns the result of a final page.
func (p *page) outcome() (o *outcome, err error) {
	o = &outcome{plan: p.plan, sorts: p.sorts, total: p.total(), walked: p.walked, hasMarks: p.hasMarks.Load()}
	o.results = p.reading.Len()
	o.count = max(o.results-p.Offset, 0)
	if p.best != nil {
		p.adoptRanking()
		o.results = max(len(p.found), o.total)
		o.count = len(p.shown())
	}
	o.last = p.last
	o.ended = p.ended
	o.full = p.full
	_, o.pastFolder = p.folders[p.folderOf(p.last)]
	if p.misfit != nil {
		o.misfit = p.misfit.String()
	}

	o.shown = make([]coord.Match, len(p.shown()))
	for i, m := range p.shown() {
		o.shown[i] = coord.Match{Name: m.name, KeyMetadata: coord.KeyMetadata{Size: int(m.size)}}
		if c := m.content; c != nil {
			o.shown[i] = coord.Match{
				Name: m.name, KeyMetadata: c.KeyMetadata, Type: c.valueType, Clock: c.clock,
				Value: c.value, Valued: c.valued,
			}
		}
	}
	o.groups, err = p.groupsOf(&p.tally)
	return o, err
}
