package console

// recent is a ring buffer of the latest items. The buffer counts all items ever added, so that
// a page can ask for only the new items. The zero value is not usable.
type recent[T any] struct {
	items []T // Item number n, counted from 0, is at index n % len(items).
	seen  int
}

func newRecent[T any](size int) recent[T] { return recent[T]{items: make([]T, size)} }

func (r *recent[T]) add(item T) {
	r.items[r.seen%len(r.items)] = item
	r.seen++
}

// since returns the buffered items, oldest first, that the caller lacks, given how many items the caller has seen.
func (r *recent[T]) since(seen int) []T {
	var items []T
	for n := max(seen, r.seen-len(r.items), 0); n < r.seen; n++ {
		items = append(items, r.items[n%len(r.items)])
	}
	return items
}
