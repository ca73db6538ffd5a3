package coord

import (
	"slices"
	"strings"
)

// The limits of a KeyFilter, which is sent with every request for changes.
const (
	MaxFilterPrefixes    = 64
	MaxFilterPrefixBytes = 128
)

// KeyFilter selects the keys that have one of its prefixes. The prefixes are sorted, and none begins with another.
// A filter without prefixes selects all keys. A filter is immutable.
type KeyFilter []string

// Matches reports whether the filter selects a key. It then also selects all keys that begin with that key.
func (f KeyFilter) Matches(key string) bool {
	i, found := slices.BinarySearch(f, key)
	return len(f) == 0 || found || (i > 0 && strings.HasPrefix(key, f[i-1]))
}

// Valid reports whether the filter is in order, and within the limits.
func (f KeyFilter) Valid() bool {
	for i, prefix := range f {
		if len(prefix) > MaxFilterPrefixBytes {
			return false
		}
		if i > 0 && (prefix < f[i-1] || strings.HasPrefix(prefix, f[i-1])) {
			return false
		}
	}
	return len(f) <= MaxFilterPrefixes
}
