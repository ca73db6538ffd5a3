package scrub

import (
	"bytes"
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Touches reports whether a range of Pebble keys includes keys whose first byte is ns.
func Touches(keys pebble.KeyRange, ns byte) bool {
	return bytes.Compare(keys.Start, []byte{ns + 1}) < 0 && bytes.Compare(keys.End, []byte{ns}) > 0
}

// TokensOf returns the ring tokens whose data lies in a range of Pebble keys.
func TokensOf(keys pebble.KeyRange) (spans []ring.Span) {
	token := func(key []byte) ring.Token {
		var padded [8]byte
		copy(padded[:], key[1:])
		return ring.Token(binary.BigEndian.Uint64(padded[:]))
	}
	for _, ns := range []byte{layout.Record, layout.Value} {
		if !Touches(keys, ns) {
			continue
		}
		s := ring.Everything()
		if keys.Start[0] == ns {
			s.First = token(keys.Start)
		}
		if keys.End[0] == ns {
			s.Last = token(keys.End)
		}
		spans = append(spans, s)
	}
	return spans
}

// DamagedSpans returns the token ranges whose data is unreadable, for coord.NodeDescription.Damaged.
func (s *Scrubber) DamagedSpans() (spans []ring.Span) {
	for _, keys := range s.Damaged() {
		spans = append(spans, TokensOf(keys)...)
	}
	return ring.Union(spans, coord.MaxDamagedSpans)
}
