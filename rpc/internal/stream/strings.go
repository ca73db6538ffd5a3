package stream

import "strings"

// Strings replaces received strings that repeat, such as tenants and the ids of
// coordinators, by shared copies. The zero value is ready. It is not safe for
// concurrent use.
type Strings struct {
	recent [4]string // most messages contain no others
	oldest int       // index in recent
	known  map[string]string
}

// maxKnownStrings bounds the strings that are remembered.
const maxKnownStrings = 4096

// Copy returns a string equal to s that does not share its memory.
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
