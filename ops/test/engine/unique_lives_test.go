package engine_test

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"
)

// Clients keep one key alive, as they do with a session whose token is unique. Each write sets another expiry.
func TestUnique_CallersThatExtendOneKeyNeedFewSearches(t *testing.T) {
	const each = 3
	tests := []struct {
		name     string
		onA, onB int
		// most limits the searches for each write. With locks, they depend on the order in which goroutines run.
		most map[path]float64
	}{
		{"one coordinator", 40, 0, map[path]float64{inOneRound: 1, withLocks: 2}},
		{"two coordinators", 20, 20, map[path]float64{inOneRound: 3, withLocks: 3}},
	}
	onBothPaths(t, func(t *testing.T, p path) {
		for _, test := range tests {
			s := scenario{script: withUniqueNames(func(w *world) {
				var writes atomic.Int64
				extend := func(caller *side, _ int) {
					req := putting(ada, 1)
					req.TTL = time.Duration(writes.Add(1)) * time.Hour
					w.Must(caller.writeUser(req))
				}
				extend(w.a, 0)

				callers := slices.Concat(slices.Repeat([]*side{w.a}, test.onA), slices.Repeat([]*side{w.b}, test.onB))
				w.expectFewSearches(callers, each, test.most[p], extend)
			})}
			s.run(t, test.name, p)
		}
	})
}
