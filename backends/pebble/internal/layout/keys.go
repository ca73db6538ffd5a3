// Package layout defines the keys in the Pebble database of a storage node, and reads and writes their values.
//
// The command "make test PART=node" tests this package.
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

// The first byte of a Pebble key, the namespace, tells the kind of data.
// The keys of the node's own state begin with 'm'.
const (
	Tenant   = 't' // Tenant holds the node's copy of each tenant's record.
	LowWater = 'f' // LowWater holds, for each range of tokens, the timestamp that new versions must exceed.
	Record   = 'r' // Record holds each key's version metadata, and the value if at most 4 KiB.
	Value    = 'v' // Value holds the values above 4 KiB.
	Index    = 'k' // Index lists the keys of each keyspace, so that one tenant can be scanned alone.
	Name     = 'n' // Name lists the keys of each keyspace in the order of names.
	Expiry   = 'e' // Expiry lists the values by expiry time.
	Tree     = 'h' // Tree holds the log from which a start restores the hash tree.
	Garbage  = 'g' // Garbage lists the records that can become garbage.
	Watch    = 'w' // Watch holds the sequence number at which the change log of each watched keyspace begins.
	Change   = 'c' // Change holds the change logs.
	Mark     = 'b' // Mark holds the marks of backups, and which tombstones were dropped.
	// Promise holds the multi-key promises. A start reads them, so they lie beside the node's own state. Beside the
	// records, a damaged block of those could prevent the start.
	Promise = 'l'
	// Secondary holds the secondary indexes. Their keys contain parts of values.
	Secondary = 'x'
)

// The following keys hold the state that the parts of a node load at a start.
const (
	IdentityKey       = "midentity"
	KeyCountKey       = "mkeys"
	IncarnationKey    = "mincarnation"
	EpochKey          = "mepoch"
	CatalogKey        = "mcatalog"
	HorizonKey        = "mhorizon"
	PromiseKey        = "mpromise"
	GenerationKey     = "mgeneration"
	LostGenerationKey = "mforfeited"
	RunningKey        = "mrunning"
	DeletedKey        = "mdeleted"
	AuditedKey        = "maudited"
	AuditResumeKey    = "mauditresume"
	ErasureKey        = "merasure"
	DirtyPrefix       = "mdirty"
	ScrubbedKey       = "mscrubbed"
	SyncedKey         = "msynced"
	UnindexedKey      = "munindexed"
	GarbageKey        = "mgarbage"
	NamedKey          = "mnamed"
	HeadsKey          = "mheads"
	HeadGenerationKey = "mheadgeneration"
)

// ErrUnreleased is the error for a data directory whose format no release has used.
var ErrUnreleased = errors.New(
	"it was written by a build before 0.1.0, or by another program: start with an empty data directory")

// FirstPosition returns the number from which a node counts changes and synced commits after a start. The incarnation
// is at least the start time in milliseconds, and no node commits 2^20 changes in a millisecond. So a number is never
// used twice, even after a power loss or on an old copy of the disk.
func FirstPosition(incarnation uint64) uint64 { return incarnation << 20 }

// maxKeyBytes limits the combined length of a tenant and a key.
const maxKeyBytes = 16 << 10

// AppendKey appends the Pebble key under which a user key's record or large value is stored:
//
//	namespace | token (8 bytes, big-endian) | tenant | NUL | key
//
// These Pebble keys have the order of coord.Position, because a tenant contains no NUL.
func AppendKey(dst []byte, ns byte, p *coord.Position) []byte {
	dst = append(dst, ns)
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.Token))
	dst = append(dst, p.Keyspace...)
	dst = append(dst, 0)
	return append(dst, p.Key...)
}

// TokenOf returns the token of a Pebble key that AppendKey has built, or the lowest token with a prefix of such a key.
func TokenOf(key []byte) ring.Token {
	var padded [9]byte
	copy(padded[:], key)
	return ring.Token(binary.BigEndian.Uint64(padded[1:]))
}

// LowWaterKey returns the Pebble key of a token range's low-water mark, the timestamp that new versions must exceed.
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

// SplitKey returns the parts of a Pebble key that AppendKey has built. The returned slices point into b.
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

// AppendIndexKey appends the Pebble key of an entry in the keyspace index. The entry has no value.
//
//	namespace | keyspace | NUL | token (8 bytes, big-endian) | key
//
// Records are ordered by token, so the index is the only way to find the records of one keyspace.
// The commit that creates or removes a record also creates or removes the entry.
func AppendIndexKey(dst []byte, p *coord.Position) []byte {
	return append(binary.BigEndian.AppendUint64(AppendIndexPrefix(dst, p.Keyspace), uint64(p.Token)), p.Key...)
}
