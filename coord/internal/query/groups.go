package query

import (
	"fmt"
	"slices"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/term"
)

// A grouped count reads each match like a filter. Each page has its own groups, which the client merges by their terms.
// So a page keeps no state in its cursor, and its memory is bounded like that of a page with values.

func (p *page) groups() bool { return len(p.GroupBy) > 0 }

// noteGroups gives a matching candidate the groups of the document that was read last.
func (p *page) noteGroups(c *candidate) (err error) {
	c.groups, err = p.document.Groups(c.key, p.GroupBy)
	if bytes := c.groups.Bytes(); bytes > maxPageBytes {
		return fmt.Errorf("%w: count_by: the groups of the key %q have %d bytes, want at most %d",
			coord.ErrInvalidRequest, c.key, bytes, maxPageBytes)
	}
	return err
}

// countInGroups adds a key to its groups. A new group spends the page's bytes.
func (p *page) countInGroups(groups *term.Groups) error {
	r := &p.result
	for g := range groups.All() {
		if at, exists := p.groupAt[g.Terms]; exists {
			r.Groups[at].Count++
			continue
		}
		if len(r.Groups) == coord.MaxGroups {
			return term.ErrTooManyGroups
		}
		p.groupAt[g.Terms] = len(r.Groups)
		r.Groups = append(r.Groups, g)
		p.bytes += g.Bytes()
		p.budget.receive(g.Bytes())
	}
	return nil
}

func sortGroups(groups []coord.Group) {
	slices.SortFunc(groups, func(a, b coord.Group) int { return strings.Compare(a.Terms, b.Terms) })
}
