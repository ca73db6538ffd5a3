package query

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// tally has the groups of an aggregate. It remembers what each key has added, so that a read can undo that.
type tally struct {
	groups []group
	at     map[string]int32 // at maps terms to their place in groups.
	used   int              // used counts the groups that have a key.
	bytes  int              // bytes is the size of the groups' terms and values.

	measureBytes int  // measureBytes is the memory of the groups' measures.
	uncounted    int  // uncounted is the size of the shares that were built, and wait in candidates.
	drained      bool // drained is set once a group has lost all candidates for one of its extremes.

	// members maps the hash of a key to its parts of places, which has the places of the key's groups, and of amounts.
	members map[uint64]member
	places  []int32
	amounts []byte
}

type group struct {
	coord.Group
	measures
}

// member is the part of tally.places from start to end, and the share.amounts that begin at a place in tally.amounts.
type member struct {
	start, end int32
	amounts    int
}

func (t *tally) memory() int {
	const memberBytes, placeBytes = 36, 4
	return memberBytes*len(t.members) + placeBytes*cap(t.places) + cap(t.amounts) + t.measureBytes
}

// share is what one key adds to an aggregate.
type share struct {
	groups term.Groups
	operands
}

// bytes returns the size of a share, which may be nil.
func (s *share) bytes() int {
	if s == nil {
		return 0
	}
	return s.groups.Bytes() + s.operands.bytes()
}

// aggregates reports whether the response has groups.
func (q *query) aggregates() bool { return len(q.GroupBy) > 0 || q.measured() }

// noteShare prepares a matching candidate for countInGroups. Its value is the document that was read last.
//
// Groups can be many times as large as their document, and a stretch has thousands of candidates. So they are built
// only when the page takes the key, unless that would parse a large value outside of its CPU slot.
func (p *page) noteShare(c *candidate, value []byte) error {
	if len(value) <= coord.CheapBytes {
		c.document = value
		return nil
	}
	return p.buildShare(c)
}

// buildShare gives a candidate the share of the document that was read last, and reserves its memory.
func (p *page) buildShare(c *candidate) (err error) {
	c.share = new(share)
	if c.share.groups, err = p.document.Groups(c.key, p.GroupBy); err != nil {
		return err
	}
	if bytes := c.share.groups.Bytes(); bytes > maxPageBytes {
		return fmt.Errorf("%w: the groups of the key %q have %d bytes, want at most %d",
			coord.ErrInvalidRequest, c.key, bytes, maxPageBytes)
	}
	c.share.operands, err = p.readOperands(c.key)
	p.tally.uncounted += c.share.bytes()
	return cmp.Or(err, p.reserve(p.tally.uncounted))
}

var errLongGroups = fmt.Errorf("%w: the groups have more than %d MiB, want shorter fields or a narrower where",
	coord.ErrInvalidRequest, coord.MaxWholeBytes>>20)

// countInGroups adds a key to its groups.
func (p *page) countInGroups(c *candidate) error {
	t := &p.tally
	if t.at == nil {
		t.at = map[string]int32{}
		t.members = map[uint64]member{}
	}

	hash := p.reading.Hash(c.key)
	own := member{start: int32(len(t.places)), amounts: len(t.amounts)}
	var err error
	if p.inRuns && p.lastRun.has(c.name) {
		t.join(p.lastRun.group)
	} else {
		err = p.addShare(c, hash)
	}
	own.end = int32(len(t.places))
	t.members[hash] = own

	t.uncounted -= c.share.bytes()
	c.share = nil
	c.document = nil
	if t.used > coord.MaxGroups {
		return term.ErrTooManyGroups
	}
	return err
}

// addShare adds the key with a hash to the groups of its document. A new group spends the page's bytes, and so do the
// operands in each group.
func (p *page) addShare(c *candidate, hash uint64) error {
	t := &p.tally
	if c.document != nil {
		p.document.Read(c.document, p.fields) // A value that matches is a document.
		if err := p.buildShare(c); err != nil {
			return err
		}
	}

	t.amounts = append(t.amounts, c.share.amounts...)
	for terms, values := range c.share.groups.All() {
		at, exists := t.at[terms]
		if !exists {
			at = p.addGroup(terms, values)
		}
		t.join(at)
		p.noteRun(c.name, at)
		if p.measured() {
			t.measureBytes += t.groups[at].add(hash, &c.share.operands, p.spares())
			p.budget.receive(c.share.operands.bytes())
		}
		if t.bytes > coord.MaxWholeBytes {
			return errLongGroups
		}
	}
	return nil
}

// join counts the key that is being added in a group.
func (t *tally) join(at int32) {
	t.count(at, 1)
	t.places = append(t.places, at)
}

// addGroup returns the place of a new group without keys.
func (p *page) addGroup(terms, values string) int32 {
	t := &p.tally
	g := group{coord.Group{Terms: terms, Values: values}, p.newMeasures()}
	at := int32(len(t.groups))
	t.at[terms] = at
	t.groups = append(t.groups, g)
	t.bytes += g.Bytes()
	t.measureBytes += g.memory()
	p.bytes += g.Bytes()
	p.budget.receive(g.Bytes())
	return at
}

// count changes the number of keys in a group.
func (t *tally) count(at int32, change int) {
	g := &t.groups[at]
	t.used += min(g.Count+change, 1) - min(g.Count, 1)
	g.Count += change
}

// remove takes the key with a hash out of its groups, if it has any.
func (t *tally) remove(hash uint64) {
	own := t.members[hash]
	for _, at := range t.places[own.start:own.end] {
		t.count(at, -1)
		g := &t.groups[at]
		t.measureBytes += g.remove(hash, t.amounts[own.amounts:], g.Count == 0)
		t.drained = t.drained || g.lacksExtreme()
	}
	delete(t.members, hash)
}

// lacksExtreme reports whether the lowest or highest value of some group is one that the tally has not kept.
func (t *tally) lacksExtreme() bool {
	t.drained = t.drained && slices.ContainsFunc(t.groups, func(g group) bool { return g.lacksExtreme() })
	return t.drained
}

// groupsOf returns the groups of a final tally that have keys, and spends the bytes of their measures. An aggregate
// without GroupBy always has its one group.
func (q *query) groupsOf(t *tally) (groups []coord.Group, _ error) {
	bytes := 0
	for i := range t.groups {
		if g := &t.groups[i]; g.Count > 0 {
			groups = append(groups, q.showMeasures(g))
			bytes += groups[len(groups)-1].Bytes()
		}
		if bytes > coord.MaxWholeBytes {
			return nil, errLongGroups
		}
	}
	if len(groups) == 0 && len(q.GroupBy) == 0 && q.measured() {
		groups = append(groups, q.showMeasures(&group{coord.Group{Values: "[]"}, q.newMeasures()}))
	}
	if bytes > t.bytes {
		q.budget.receive(bytes - t.bytes)
	}
	slices.SortFunc(groups, func(a, b coord.Group) int { return strings.Compare(a.Terms, b.Terms) })
	return groups, nil
}
