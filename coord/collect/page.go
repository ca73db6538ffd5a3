package collect

import "github.com/pairdb/coordinator/coord"

// matchBytes is about the size of a coord.Match in a response, without its name and its value.
const matchBytes = 48

// page keeps the first matches of a walk.
type page struct {
	*Collector
	kept      []coord.Match
	keptBytes int
	shown     int // shown is what the matches after the offset count towards coord.Selection.MaxBytes.
}

func (p *page) add(row *Row, number int) error {
	if p.full(number) || (number < p.Offset && p.OmitsOffset) {
		return nil
	}
	p.kept = append(p.kept, row.match(row.Name))
	p.keptBytes += matchBytes + len(row.Name)
	if number >= p.Offset {
		p.shown += p.BytesOf(&p.kept[len(p.kept)-1], p.prefix)
	}
	return nil
}

// full reports whether the page takes no further match. A page shows its first key at any size, so only the second
// tells whether it has ended at its bytes.
func (p *page) full(matches int) bool {
	return matches >= p.Offset+p.Limit || (p.shown > p.MaxBytes && matches > p.Offset+1)
}

func (p *page) complete(matches int) bool { return p.full(matches) && matches >= p.CountUpTo }
func (p *page) bytes() int                { return p.keptBytes }
func (p *page) finish(w *coord.Walked)    { w.Matches = p.kept }
