// Package layout defines the keys in the Pebble database of a storage node, and reads and writes their values.
//
// The command "go test ./backends/pebble" tests this package.
package layout

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// The first byte of a stored key is a namespace. The keys of the node's state begin with 'm'.
const (
	Tenant   = 't' // Tenant holds the catalog's record of each tenant.
	LowWater = 'f' // LowWater holds the low-water mark of each range of tokens.
	Record   = 'r' // Record holds the head of each key, and the value if the value is short.
	Value    = 'v' // Value holds the values that are too long for a record.
	Index    = 'k' // Index lists the records by keyspace.
	Expiry   = 'e' // Expiry lists the values by expiry time.
	Watch    = 'w' // Watch holds the position at which the change log of each watched keyspace begins.
	Change   = 'c' // Change holds the change logs.
)

// The following keys hold the node's state. A new key must be added to saveState in the parent package.
const (
	IdentityKey       = "midentity"
	KeyCountKey       = "mkeys"
	IncarnationKey    = "mincarnation"
	EpochKey          = "mepoch"
	CatalogKey        = "mcatalog"
	PromiseKey        = "mpromise"
	GenerationKey     = "mgeneration"
	LostGenerationKey = "mforfeited"
	RunningKey        = "mrunning"
	DeletedKey        = "mdeleted"
	SyncedKey         = "msynced"
	UnindexedKey      = "munindexed"
)

// ErrUnreleased is the error for a data directory whose format no release has used.
var ErrUnreleased = errors.New("it was written by a build before 0.1.0, or by another program: start with an empty data directory")

// FirstPosition returns the number from which an incarnation counts changes and synced commits.
// Incarnations follow the wall clock in milliseconds, and no node commits 2^20 changes in a millisecond.
// So a position that was lost, with the power or in an older copy of the disk, is never used again.
func FirstPosition(incarnation uint64) uint64 { return incarnation << 20 }

// maxKeyBytes limits the combined length of a tenant and a key.
const maxKeyBytes = 16 << 10

// AppendKey appends the stored key of a record or value:
//
//	namespace | token (8 bytes, big-endian) | tenant | NUL | key
//
// Stored keys have the order of coord.Position, because a tenant contains no NUL.
func AppendKey(dst []byte, ns byte, token ring.Token, tenant, key string) []byte {
	dst = append(dst, ns)
	dst = binary.BigEndian.AppendUint64(dst, uint64(token))
	dst = append(dst, tenant...)
	dst = append(dst, 0)
	return append(dst, key...)
}

// LowWaterKey returns the stored key of a range's low-water mark.
func LowWaterKey(at uint16) []byte { return binary.BigEndian.AppendUint16([]byte{LowWater}, at) }

// CheckKey returns an error if tenant and key cannot be stored.
func CheckKey(tenant, key string) error {
	switch {
	case len(tenant)+len(key) > maxKeyBytes:
		return fmt.Errorf("tenant and key have %d bytes, at most %d are accepted", len(tenant)+len(key), maxKeyBytes)
	case strings.IndexByte(tenant, 0) >= 0, strings.IndexByte(key, 0) >= 0:
		return errors.New("tenant or key contains a NUL")
	}
	return nil
}

// SplitKey returns the parts of a record's stored key. The returned slices point into b.
func SplitKey(b []byte) (token ring.Token, tenant, key []byte, err error) {
	if len(b) < 10 {
		return 0, nil, nil, fmt.Errorf("decode key: %w: %d bytes", coord.ErrCorrupt, len(b))
	}
	token = ring.Token(binary.BigEndian.Uint64(b[1:9]))
	tenant, key, found := bytes.Cut(b[9:], []byte{0})
	if !found {
		return 0, nil, nil, fmt.Errorf("decode key: %w: the tenant has no end", coord.ErrCorrupt)
	}
	return token, tenant, key, nil
}

// AppendIndexPrefix appends the bytes that all index entries of a keyspace begin with.
func AppendIndexPrefix(dst []byte, keyspace string) []byte {
	return append(append(append(dst, Index), keyspace...), 0)
}

// AppendIndexKey appends the stored key of an entry in the keyspace index. The entry has no value.
//
//	namespace | keyspace | NUL | token (8 bytes, big-endian) | key
//
// Records are ordered by token, so the index is the only way to find the records of one keyspace.
// The commit that creates or removes a record also creates or removes the entry.
func AppendIndexKey(dst []byte, p *coord.Position) []byte {
	return append(binary.BigEndian.AppendUint64(AppendIndexPrefix(dst, p.Keyspace), uint64(p.Token)), p.Key...)
}
