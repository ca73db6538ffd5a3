package metrics

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// other is the label value that stands for all further values once a label has too many distinct values.
const other = "other"

// labelled holds a T for each of at most limit label values, and one more T for the value "other".
// Lookups take no lock. Adding a value copies the map, which is rare.
type labelled[T any] struct {
	limit int
	known atomic.Pointer[map[string]*T]
	mu    sync.Mutex // mu serializes additions.
}

func newLabelled[T any](limit int, values ...string) *labelled[T] {
	l := &labelled[T]{limit: limit}
	known := make(map[string]*T, len(values))
	for _, v := range values {
		known[v] = new(T)
	}
	l.known.Store(&known)
	return l
}

func (l *labelled[T]) get(value string) *T {
	known := *l.known.Load()
	if t, ok := known[value]; ok {
		return t
	}
	if len(known) >= l.limit {
		if t, ok := known[other]; ok {
			return t
		}
	}
	return l.add(value)
}

func (l *labelled[T]) add(value string) *T {
	l.mu.Lock()
	defer l.mu.Unlock()
	known := *l.known.Load()
	if len(known) >= l.limit {
		value = other
	}
	if t, ok := known[value]; ok {
		return t
	}
	grown := maps.Clone(known)
	t := new(T)
	grown[value] = t
	l.known.Store(&grown)
	return t
}

// each calls f with every label value, in order.
func (l *labelled[T]) each(f func(value string, t *T)) {
	known := *l.known.Load()
	for _, value := range slices.Sorted(maps.Keys(known)) {
		f(value, known[value])
	}
}
