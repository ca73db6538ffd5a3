package patch

import (
	"slices"

	"github.com/pairdb/coordinator/coord/term"
)

// IsIdempotent reports whether a second application of the patch changes no document any further.
func (p *Patch) IsIdempotent() bool { return !p.root.accumulates() }

// accumulates reports whether an edit at or below the field builds on the value that it finds.
func (f *field) accumulates() bool {
	if len(f.children) == 0 {
		return f.operator != opSet && f.operator != opRemove
	}
	return slices.ContainsFunc(f.children, (*field).accumulates)
}

// EndsMatch reports whether the patch sets a field to a value that one of some conditions rejects, so that no document
// meets them after the patch.
func (p *Patch) EndsMatch(where term.Filter) bool {
	// A field that the patch sets has the same value in this document as in any other.
	patched, _, err := p.Apply([]byte("{}"), nil)
	if err != nil {
		return false
	}

	d := term.Document{Format: p.format, ForChange: true}
	d.Read(patched, where.Fields())
	isOpen := func(field string) bool { return !p.sets(field) }
	for i := range where {
		condition := where[i : i+1]
		if slices.ContainsFunc(condition.Fields(), isOpen) {
			continue
		}
		if verdict := condition.Judge(&d); verdict.Unmet != nil && verdict.Misfit == nil {
			return true
		}
	}
	return false
}

// sets reports whether the patch sets a field of a condition, or an object or array that contains the field.
func (p *Patch) sets(field string) bool {
	path, _ := term.ParsePath("where", field) // A malformed path has no names.
	names := path.Names
	if path.Array > 0 {
		names = names[:path.Array] // No edit reaches into the elements.
	}

	f := &p.root
	for _, name := range names {
		i, exists := f.search(name.Text)
		if !exists {
			return false
		}
		f = f.children[i]
		if f.operator == opSet {
			return true
		}
	}
	return false
}
