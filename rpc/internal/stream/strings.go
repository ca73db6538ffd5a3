package stream

import "strings"

// Strings interns received strings that repeat, such as tenants and the ids of coordinators. The zero value is ready.
// A Strings is not safe for concurrent use.
type Strings struct {
	recent [4]string // recent saves the map lookup for the few strings that most messages contain.
	oldest int       // oldest is the index of the entry in the small cache Strings.recent that is replaced next.
	known  map[string]string
}

// maxKnownStrings bounds the strings that are remembered.
const maxKnownStrings = 4096

// Copy returns a string that equals s but shares no memory with s.
func (n *Strings) Copy(s string) string {
	for i := range n.recent {
		if n.recent[i] == s {
			return n.recent[i]
		}
	}
	known, ok := n.known[s]
	if !ok {
		if n.known == nil || len(n.known) >= maxKnownStrings {
			n.known = make(map[string]string)
		}
		known = strings.Clone(s)
		n.known[known] = known
	}
	n.recent[n.oldest] = known
	n.oldest = (n.oldest + 1) % len(n.recent)
	return known
}
