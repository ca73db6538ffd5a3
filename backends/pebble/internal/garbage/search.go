package garbage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// MaxVisits limits the entries that one search reads.
const MaxVisits = 128 << 10

// ErrCrowded means that a bucket has too many due entries to read them all for each page.
// Garbage is dense there, so the caller should read the records in order.
var ErrCrowded = errors.New("too many records are due")

// Candidates is the result of a search.
type Candidates struct {
	Due  []coord.Position // Due is in order.
	More bool             // More is set if further records may be due after the last one.
	// OldestWaiting is the time since the earliest deletion or expiry in the searched buckets that is not due yet.
	OldestWaiting time.Duration
}

// Search returns the first req.Limit records in req.Span after req.After that are due at the given time.
// The index must be complete.
func Search(r pebble.Reader, req *coord.GarbageRequest, wall time.Time) (Candidates, error) {
	s := search{req: req, now: max(wall.UnixNano(), 0)}
	first := req.Span.First
	if req.After != nil {
		first = max(first, req.After.Token)
		s.after = appendPosition(nil, req.After)
	}
	if first > req.Span.Last {
		return Candidates{}, nil
	}

	lower := appendPrefix(nil, bucketOf(first), schedule{})
	upper := appendPrefix(nil, bucketOf(req.Span.Last)+1, schedule{})
	it, err := layout.NewIter(r, lower, upper)
	if err != nil {
		return Candidates{}, err
	}
	defer it.Close()
	if err := s.read(it); err != nil {
		return Candidates{}, err
	}
	return s.finish()
}

// search is the state of one call of Search. Positions have the form of appendPosition.
type search struct {
	req *coord.GarbageRequest
	now int64

	after  []byte   // after is the position of req.After, or nil.
	end    []byte   // end is the lowest position that has found no room in the page, or nil.
	found  [][]byte // found has the due positions between after and end, in any order.
	result Candidates
}

// read visits whole buckets until the page is full.
func (s *search) read(it *pebble.Iterator) error {
	const tokenBytes = 8
	var previous uint16
	var target []byte

	it.First()
	for visits := 0; it.Valid(); visits++ {
		if visits == MaxVisits {
			return ErrCrowded
		}
		entry := it.Key()
		if len(entry) <= prefixBytes+tokenBytes {
			return fmt.Errorf("decode an entry of the garbage index: %w: %d bytes", coord.ErrCorrupt, len(entry))
		}
		bucket, when := decodePrefix(entry)
		if bucket != previous && len(s.found) >= s.req.Limit {
			s.result.More = true
			return nil
		}
		previous = bucket

		if s.due(when) {
			s.add(entry[prefixBytes:])
			it.Next()
			continue
		}
		if when.kind != receipt { // A receipt is alive while it waits.
			s.result.OldestWaiting = max(s.result.OldestWaiting, time.Duration(s.now-when.time))
		}
		target = appendPrefix(target[:0], bucket, s.nextDue(when.kind))
		it.SeekGE(target)
	}
	return layout.Explain(it.Error()) // A damaged block also ends the loop.
}

// due reports whether the record of an entry must be read.
func (s *search) due(when schedule) bool {
	age := time.Duration(s.now - when.time)
	// A version from the future cannot be dropped. Its record tells the operator how long it has been stuck.
	fromFuture := age < 0

	switch when.kind {
	case receipt:
		return fromFuture || (s.req.ReceiptTTL != 0 && age >= s.req.ReceiptTTL)
	case tombstone:
		return fromFuture || age >= s.req.DeadFor
	case expiring:
		return age >= s.req.DeadFor
	}
	return true
}

// nextDue returns where due entries may follow in a bucket, after one of the given kind that is not due.
func (s *search) nextDue(k kind) schedule {
	if k == expiring {
		return schedule{kind: k + 1}
	}
	return schedule{k, s.now + 1}
}

// add keeps a due position if that may belong to the page.
func (s *search) add(position []byte) {
	inSpan := s.req.Span.Contains(ring.Token(binary.BigEndian.Uint64(position)))
	beyondPage := s.end != nil && bytes.Compare(position, s.end) >= 0
	if !inSpan || beyondPage || bytes.Compare(position, s.after) <= 0 {
		return
	}
	s.found = append(s.found, bytes.Clone(position))
	if len(s.found) == 2*s.req.Limit {
		s.trim()
	}
}

// trim sorts the positions, and keeps those that fit in the page.
func (s *search) trim() {
	slices.SortFunc(s.found, bytes.Compare)
	s.found = slices.CompactFunc(s.found, bytes.Equal) // Even with a wrong entry, no key may be listed twice.
	if len(s.found) > s.req.Limit {
		s.end = s.found[s.req.Limit]
		s.found = s.found[:s.req.Limit]
		s.result.More = true
	}
}

func (s *search) finish() (Candidates, error) {
	s.trim()
	for _, position := range s.found {
		token, keyspace, key, err := layout.SplitKey(append([]byte{layout.Record}, position...))
		if err != nil {
			return Candidates{}, err
		}
		s.result.Due = append(s.result.Due, coord.Position{Token: token, Keyspace: string(keyspace), Key: string(key)})
	}
	return s.result, nil
}

// EachUntimed passes visit the keys whose entries are always due, among which are all locked ones. The index must be
// complete.
func EachUntimed(r pebble.Reader, visit func(*coord.Position) error) error {
	it, err := r.NewIter(layout.Bounds(layout.Garbage))
	if err != nil {
		return layout.Explain(err)
	}
	defer it.Close()

	for bucket := range uint16(1 << bucketBits) {
		prefix := appendPrefix(nil, bucket, schedule{kind: untimed})
		for valid := it.SeekGE(prefix); valid && bytes.HasPrefix(it.Key(), prefix); valid = it.Next() {
			token, keyspace, key, err := layout.SplitKey(it.Key()[prefixBytes-1:]) // It ignores the first byte.
			if err == nil {
				err = visit(&coord.Position{Token: token, Keyspace: string(keyspace), Key: string(key)})
			}
			if err != nil {
				return err
			}
		}
		if err := it.Error(); err != nil {
			return layout.Explain(err)
		}
	}
	return nil
}
