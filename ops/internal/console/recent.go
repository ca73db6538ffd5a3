package console

// recent keeps the latest items. It is bounded, and knows how many it has seen, so
// that a page gets only what it does not have yet. The zero value is not usable.
type recent[T any] struct {
	items []T // the item with number n, from 0, is at n modulo the length
	seen  int
}

func newRecent[T any](size int) recent[T] { return recent[T]{items: make([]T, size)} }

func (r *recent[T]) add(item T) {
	r.items[r.seen%len(r.items)] = item
	r.seen++
}

// since returns the items that were added after the first seen ones, oldest first.
func (r *recent[T]) since(seen int) []T {
	var items []T
	for n := max(seen, r.seen-len(r.items), 0); n < r.seen; n++ {
		items = append(items, r.items[n%len(r.items)])
	}
	return items
}
