package ring

import (
	"fmt"
	"slices"
	"strings"
)

// PartitionRule says which keys of a tenant form a partition, and so share their replicas.
// The values are stored, and the zero value is the rule of all tenants from before release 0.4.0.
type PartitionRule uint8

// The partition rules.
const (
	ByKey    PartitionRule = iota // ByKey has no partitions: each key has its own place on the ring.
	ByTag                         // ByTag puts the keys with the same HashTag into one partition.
	ByTenant                      // ByTenant puts all keys of the tenant into one partition.
)

// ParsePartitionRule is the inverse of PartitionRule.String. The empty text means ByKey.
func ParsePartitionRule(text string) (PartitionRule, error) {
	switch text {
	case "", "key":
		return ByKey, nil
	case "tag":
		return ByTag, nil
	case "tenant":
		return ByTenant, nil
	}
	return ByKey, fmt.Errorf("unknown partition rule %.40q; expected key, tag or tenant", text)
}

// String returns "key", "tag" or "tenant".
func (r PartitionRule) String() string {
	switch r {
	case ByKey:
		return "key"
	case ByTag:
		return "tag"
	case ByTenant:
		return "tenant"
	}
	return fmt.Sprintf("PartitionRule(%d)", uint8(r))
}

// PartitionBits is how many leading bits of a key's token come from the key's partition. The other bits come from
// the key, so that repair and migrations can still split a partition.
const PartitionBits = 16

const withinPartition = ^Token(0) >> PartitionBits

// Partitioner places the keys of one tenant on the ring. Its methods take stored names, and do not allocate.
type Partitioner struct {
	Tenant string // Tenant is the tenant's id, not its keyspace.
	Rule   PartitionRule
}

// Token returns the token of a key. Outside of a partition, that is the first 8 bytes, big-endian, of SHA-256 over
// the tenant's id, ":" and the key. In a partition, the same hash of the partition's name gives the first
// PartitionBits. Two keys can have the same token.
func (p Partitioner) Token(key string) Token {
	token := hashKey(p.Tenant, key)
	if span, ok := p.Span(key); ok {
		return span.First | (token & withinPartition)
	}
	return token
}

// Span returns the tokens that keys with a prefix can have, and reports whether those keys lie in one partition.
// If they do not, the span is the whole ring.
func (p Partitioner) Span(prefix string) (span Span, ok bool) {
	var name string
	switch p.Rule {
	case ByTag:
		// The first braces decide, so every key has the tag of its prefix, if the prefix has one.
		name, ok = HashTag(prefix)
	case ByTenant:
		ok = true
	}
	if !ok {
		return Everything(), false
	}

	first := hashKey(p.Tenant, name) &^ withinPartition
	return Span{first, first | withinPartition}, true
}

// HashTag returns the text between a key's first "{" and the next "}". If that text is empty, the key has no tag,
// whatever braces follow. This is the rule of the Redis Cluster specification, "Hash tags".
func HashTag(key string) (tag string, ok bool) {
	_, rest, _ := strings.Cut(key, "{")
	tag, _, closed := strings.Cut(rest, "}")
	if !closed {
		return "", false
	}
	return tag, tag != ""
}

// ReplicaSets returns the distinct sets of nodes that hold the tokens of a partition's span, each as Replicas does.
// There can be several, because a virtual node can lie inside the span.
func (r *Ring) ReplicaSets(span Span, rf int) (sets [][]uint32) {
	if len(r.vnodes) == 0 {
		return nil
	}
	for _, piece := range r.Pieces(span) {
		set := r.Replicas(nil, piece.First, rf)
		if !slices.ContainsFunc(sets, func(known []uint32) bool { return sameNodes(known, set) }) {
			sets = append(sets, set)
		}
	}
	return sets
}

// Pieces divides a span at the virtual nodes, so that all tokens of a piece have the same replicas.
func (r *Ring) Pieces(span Span) (pieces []Span) {
	for len(r.vnodes) > 0 {
		next := r.successor(span.First)
		if next == len(r.vnodes) || r.vnodes[next].token >= span.Last {
			break
		}
		pieces = append(pieces, Span{span.First, r.vnodes[next].token})
		span.First = r.vnodes[next].token + 1
	}
	return append(pieces, span)
}

// sameNodes reports whether two replica sets of the same size have the same nodes, in any order.
func sameNodes(a, b []uint32) bool {
	return !slices.ContainsFunc(a, func(node uint32) bool { return !slices.Contains(b, node) })
}
