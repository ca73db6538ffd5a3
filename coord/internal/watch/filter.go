package watch

import (
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// narrowAfter is how long a filter keeps the prefixes of watches that have ended. Removing them visits all audiences.
const narrowAfter = time.Second

// filterOf returns a filter that selects at least the keys with a prefix.
func filterOf(prefix string) coord.KeyFilter {
	return coord.KeyFilter{prefix[:min(len(prefix), coord.MaxFilterPrefixBytes)]}
}

// widen returns a filter that selects the keys of f, and those with a prefix. Here a nil f selects nothing.
// If that takes too many prefixes, the two that are most alike give way to their common prefix.
func widen(f coord.KeyFilter, prefix string) coord.KeyFilter {
	if f != nil && f.Matches(prefix) {
		return f
	}
	added := filterOf(prefix)
	from, _ := slices.BinarySearch(f, added[0])
	to := from
	for to < len(f) && strings.HasPrefix(f[to], added[0]) {
		to++
	}
	f = slices.Concat(f[:from], added, f[to:])
	if len(f) <= coord.MaxFilterPrefixes {
		return f
	}

	longest := ""
	for i := 1; i < len(f); i++ {
		for len(longest) < len(f[i]) && strings.HasPrefix(f[i-1], f[i][:len(longest)+1]) {
			longest = f[i][:len(longest)+1]
		}
	}
	return widen(f, longest)
}

// currentFilter returns a filter that selects at least the keys of all audiences.
func (s *audiences) currentFilter() coord.KeyFilter {
	if !s.shrunk.IsZero() && time.Since(s.shrunk) >= narrowAfter {
		s.shrunk = time.Time{}
		s.filter = nil
		for prefix := range s.byPrefix {
			s.filter = widen(s.filter, prefix)
		}
	}
	return s.filter
}
