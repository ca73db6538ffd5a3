package writelog

import (
	"fmt"
	"strings"
	"time"
)

// maxOwners limits the owners whose dropped lines are counted apart.
const maxOwners = 1024

// owner says whose lines were dropped, so that a search for a tenant or a subject finds the report too.
// The zero owner stands for anybody.
type owner struct{ tenant, subject string }

// gap counts the dropped lines of a period. Its report may be written much later.
type gap struct {
	lines       int
	first, last time.Time
}

// drops holds the gaps that are not reported yet.
type drops map[owner]*gap

func (d drops) add(o owner, more gap) {
	if d[o] == nil && len(d) >= maxOwners {
		o = owner{}
	}
	g := d[o]
	if g == nil {
		o.tenant = strings.Clone(o.tenant) // The id may share its memory with a large request.
		d[o] = new(more)
		return
	}
	g.add(more)
}

// add extends g by another gap. A gap without lines has no period.
func (g *gap) add(more gap) {
	if more.lines == 0 {
		return
	}
	if g.lines == 0 {
		*g = more
		return
	}

	g.lines += more.lines
	if more.first.Before(g.first) {
		g.first = more.first
	}
	if more.last.After(g.last) {
		g.last = more.last
	}
}

// report returns the line that stands for the lines of a gap.
func (g *gap) report(o owner) []byte {
	b := fmt.Appendf(nil, `{"time":%q`, g.last.UTC().Format(time.RFC3339Nano))
	b = appendField(b, "since", g.first.UTC().Format(time.RFC3339Nano))
	if o != (owner{}) {
		b = appendField(b, "subject", o.subject)
		b = appendField(b, "tenant", o.tenant)
	}
	return fmt.Appendf(b, `,"dropped":%d}`+"\n", g.lines)
}
