package storename

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// nameLifetime is the lease of the reservation that holds a store's name.
const nameLifetime = 100 * 365 * 24 * time.Hour

// Store is an idempotency store of this coordinator's configuration. A Store is safe for concurrent use.
type Store struct {
	records coord.Idempotency
	place   string
	id      atomic.Pointer[string] // id is the last name that was found in the store, or nil.
}

// NewStore returns the Store at a place (see coord.StoreName). A cluster has only one store on its storage nodes, so
// the name of the store at coord.ClusterStore is a constant. So is that at coord.FormerStore.
func NewStore(records coord.Idempotency, place string) *Store {
	s := &Store{records: records, place: place}
	if place == coord.ClusterStore || place == coord.FormerStore {
		s.id.Store(&place)
	}
	return s
}

// is reports whether the store was last seen with a name, without I/O. A nil Store has no name.
func (s *Store) is(name coord.StoreName) bool {
	if s == nil {
		return false
	}
	id := s.id.Load()
	return id != nil && *id == name.ID
}

// NameKey is the record that holds the name. The record belongs to no tenant, and clusters can share a server.
func NameKey(t *coord.Topology) coord.IdempotentRequest {
	return coord.IdempotentRequest{Key: "name", IdempotencyKey: t.Cluster}
}

// identify reads the store's name, and restores a name of t that the store has lost. Any other store without a name
// stays so: the store may be the named one at another address, and another coordinator will then restore the name.
func (s *Store) identify(ctx context.Context, t *coord.Topology) error {
	if s == nil || s.place == coord.ClusterStore {
		return nil
	}
	// The assignment only reads, because attempt id 0 never holds a reservation.
	record, err := s.records.AssignVersion(ctx, NameKey(t), coord.Fingerprint{}, coord.AttemptID{},
		coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "lookup"}}, nil)
	if err != nil || record.State != 0 {
		return s.note(record, err)
	}
	for _, name := range [...]coord.StoreName{t.Idempotency.Current, t.Idempotency.Previous} {
		id, err := hex.DecodeString(name.ID)
		if err == nil && len(id) == len(coord.AttemptID{}) && (s.is(name) || s.place == name.Place) {
			return s.note(s.records.Reserve(ctx, NameKey(t), coord.Fingerprint{}, coord.AttemptID(id), nameLifetime))
		}
	}
	return nil
}

// name returns the store's name, after giving a new name to a store that has none.
func (s *Store) name(ctx context.Context, t *coord.Topology) (coord.StoreName, error) {
	err := s.identify(ctx, t)
	if err == nil && s.place != coord.ClusterStore {
		var id coord.AttemptID
		rand.Read(id[:])
		err = s.note(s.records.Reserve(ctx, NameKey(t), coord.Fingerprint{}, id, nameLifetime))
	}
	if err != nil {
		return coord.StoreName{}, err
	}
	return coord.StoreName{ID: *s.id.Load(), Place: s.place}, nil
}

// note remembers the name in the result of a call on the record NameKey.
func (s *Store) note(record coord.IdempotencyRecord, err error) error {
	if err != nil {
		return fmt.Errorf("identify %s: %w", s.place, err)
	}
	s.id.Store(new(hex.EncodeToString(record.Attempt[:])))
	return nil
}

// InPostgres reports whether a store is of a kind that exists only before cluster version 4. A topology that has been
// upgraded by an earlier release may still name it, although the records are gone.
func InPostgres(name coord.StoreName) bool { return strings.HasPrefix(name.Place, "Postgres at ") }

func removedAdvice(name coord.StoreName) string {
	return "the cluster has idempotency records in " + name.Place + ", which this build cannot read;" +
		" give up those records with: coordinator idempotency switch -discard-records"
}
