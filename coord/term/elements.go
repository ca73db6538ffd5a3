package term

import (
	"slices"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
)

// sameArray returns the first condition, and those after it whose fields lie in the objects of the same array.
func (f Filter) sameArray() Filter {
	first := f[0].Field
	other := slices.IndexFunc(f[1:], func(c Condition) bool {
		return !IsInElements(first) || !IsInElements(c.Field) || pathOf(c.Field) != pathOf(first)
	})
	if other < 0 {
		return f
	}
	return f[:1+other]
}

// matchesElements is Matches for conditions on the objects of one array. It reads the array once. A pass for each
// condition would make a value cost up to 128 times the work that its bytes are charged for.
func (f Filter) matchesElements(d *Document) bool {
	var paths []string
	var probes []probe // probes has one for each path.
	for i := range f {
		if i == 0 || f[i].Field != f[i-1].Field {
			_, path, _ := strings.Cut(f[i].Field, elementsMark+".")
			paths = append(paths, path)
			probes = append(probes, probe{})
		}
		p := &probes[len(probes)-1]
		p.pending = append(p.pending, &f[i])
	}

	for element := range d.values(pathOf(f[0].Field) + elementsMark) {
		for i, m := range d.readElement(element, paths).members {
			if !probes[i].passes(d, m.value) {
				return false
			}
		}
	}
	return !slices.ContainsFunc(probes, probe.isUnmet)
}

// probe tests the values of one field in the elements of an array.
type probe struct {
	pending []*Condition // pending has the conditions whose terms no element has had so far.
	missed  bool         // missed is set once an element has lacked the field.
}

// passes tests the field's value in the next element, and reports false if a negation rejects it.
func (p *probe) passes(d *Document, value jsontext.Value) bool {
	// A missing field takes no bytes of the value, so it must not cost a test each time.
	if len(p.pending) == 0 || (len(value) == 0 && p.missed) {
		return true
	}
	p.missed = p.missed || len(value) == 0

	d.term = appendTerm(d.term[:0], value)
	if slices.ContainsFunc(p.pending, func(c *Condition) bool { return c.IsNegation() && c.has(d.term) }) {
		return false
	}
	p.pending = slices.DeleteFunc(p.pending, func(c *Condition) bool { return c.has(d.term) })
	return true
}

// isUnmet reports whether a condition still needs an element.
func (p probe) isUnmet() bool {
	return slices.ContainsFunc(p.pending, func(c *Condition) bool { return !c.IsNegation() })
}
