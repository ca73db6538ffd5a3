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

// hole counts the dropped lines of a period. Its report may be written much later.
type hole struct {
	lines       int
	first, last time.Time
}

// drops holds the holes that are not reported yet.
type drops map[owner]*hole

func (d drops) add(o owner, more hole) {
	if d[o] == nil && len(d) >= maxOwners {
		o = owner{}
	}
	h := d[o]
	if h == nil {
		o.tenant = strings.Clone(o.tenant) // The id may share its memory with a large request.
		d[o] = new(more)
		return
	}
	h.add(more)
}

// add extends h by another hole. A hole without lines has no period.
func (h *hole) add(more hole) {
	if more.lines == 0 {
		return
	}
	if h.lines == 0 {
		*h = more
		return
	}

	h.lines += more.lines
	if more.first.Before(h.first) {
		h.first = more.first
	}
	if more.last.After(h.last) {
		h.last = more.last
	}
}

// report returns the line that stands for the lines of a hole.
func (h *hole) report(o owner) []byte {
	b := fmt.Appendf(nil, `{"time":%q`, h.last.UTC().Format(time.RFC3339Nano))
	b = appendField(b, "since", h.first.UTC().Format(time.RFC3339Nano))
	if o != (owner{}) {
		b = appendField(b, "subject", o.subject)
		b = appendField(b, "tenant", o.tenant)
	}
	return fmt.Appendf(b, `,"dropped":%d}`+"\n", h.lines)
}
