// Package collection defines how a hash, a set, a sorted set or a list is stored as one value, and
// how a collection is shown as JSON. The type is not in the bytes, but in the version (coord.ValueType).
//
// A stored collection has at least one member. Numbers and lengths are unsigned varints:
//
//	collection      format (1 byte, 0x01), number of members, members
//	set, list       length, name
//	hash            length, name, length, value
//	sorted set      length, name, score (IEEE 754, 8 bytes, big-endian; neither NaN nor -0)
//
// Only a list may repeat a name. A sorted set is ordered by Compare. The other types keep the members
// in the order of encoding.
package collection
