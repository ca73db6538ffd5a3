package receipt

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/coord/idempotency"
	"github.com/pairdb/coordinator/ring"
)

// Keys runs operations on keys. The operations are steps of a request that was already admitted, so they must not wait
// for the tenant's limits or for the request's key, and must run during a shutdown. They must wait for locks,
// because a transaction may have committed a record that it has yet to unlock.
type Keys interface {
	Read(context.Context, coord.Meter, coord.ReadRequest) (coord.ReadResult, error)
	Update(context.Context, coord.Meter, coord.UpdateRequest) (coord.UpdateResult, error)
	StartUpdate(context.Context, coord.Meter, coord.UpdateRequest, func(coord.UpdateResult, error))
	Prepare(coord.UpdateRequest)
}

// Tenants looks tenants up. Peek never waits.
type Tenants interface {
	Resolve(ctx context.Context, id string) (*coord.Tenant, error)
	Peek(id string) (*coord.Tenant, bool)
}

// Store implements coord.Idempotency on the storage nodes, for any number of coordinators. Every step needs a quorum
// of the record's replicas, whatever the consistency level of the request. An error also wraps the cause.
type Store struct {
	keys    Keys
	tenants Tenants
	options Options
}

// Options configures a Store.
type Options struct {
	Lifetime Lifetime
	// NodesDecide is coord.Topology.NodesDecide for the newest topology that the coordinator knows.
	NodesDecide func() bool
	// Uncounted keeps the records without a stamp out of the tenants' quotas, once the nodes decide.
	Uncounted bool
}

// inKeyspace keeps a request's record out of a later tenant with the same id.
func inKeyspace(ctx context.Context, request *coord.IdempotentRequest) context.Context {
	return guard.With(ctx, guard.Keyspace(request.Tenant))
}

// NewStore returns a Store.
func NewStore(keys Keys, tenants Tenants, options Options) *Store {
	return &Store{keys, tenants, options}
}

// Place returns where a request has its record.
func (s *Store) Place(tenant *coord.Tenant, request coord.IdempotentRequest) coord.RecordPlace {
	return coord.RecordPlace{Key: keyIn(tenant, request), Type: s.typeOf(&request)}
}

// typeOf returns the type of a record's value, which decides whether it counts towards a quota.
func (s *Store) typeOf(request *coord.IdempotentRequest) coord.ValueType {
	if s.options.Uncounted && request.Stamp == 0 && s.options.NodesDecide() {
		return coord.TypeString
	}
	return coord.ReceiptType
}

// decode decodes a stored record. Once the nodes decide, a seal that refers to another store counts as no record.
func (s *Store) decode(value []byte) (coord.IdempotencyRecord, error) {
	record, err := idempotency.Decode(value)
	if record.Version.Writer.ID == coord.MovedSeal && s.options.NodesDecide() {
		return coord.IdempotencyRecord{}, nil
	}
	return record, err
}

// Key returns the internal key of a request's record, without a hash tag.
// A request without a Key names the stamped receipt of a transaction.
func Key(request *coord.IdempotentRequest) string {
	hash := idempotency.Hash(request)
	name := base64.RawStdEncoding.EncodeToString(hash[:])
	if request.Stamp != 0 {
		return request.Stamp.Key(name)
	}
	return coord.ReceiptKey(coord.RequestPrefix + name)
}

// maxTagBytes keeps the name of a record with a hash tag short enough for coord.EndsByAge.
const maxTagBytes = 200

// keyIn returns Key with the tag of the request's key, if the rule has tags, so that the record needs no further nodes.
func keyIn(tenant *coord.Tenant, request coord.IdempotentRequest) string {
	// The name is a hash, which a restore into another keyspace could not change.
	if former := tenant.Restore.RecordsKeyspace; former != "" && request.Stamp == 0 {
		request.Tenant = former
	}
	if tag, ok := ring.HashTag(request.Key); ok && tenant.PartitionBy == ring.ByTag && len(tag) <= maxTagBytes {
		return Key(&request) + "{" + tag + "}"
	}
	return Key(&request)
}

// locate returns the key of a request's record. It looks the tenant up only if that matters.
func (s *Store) locate(ctx context.Context, request *coord.IdempotentRequest) (string, error) {
	if _, tagged := ring.HashTag(request.Key); !tagged && request.Stamp != 0 {
		return Key(request), nil
	}
	tenant, err := s.tenantOf(ctx, request)
	if err != nil {
		return "", err
	}
	return keyIn(tenant, *request), nil
}

func (s *Store) tenantOf(ctx context.Context, request *coord.IdempotentRequest) (*coord.Tenant, error) {
	tenant, err := s.tenants.Resolve(inKeyspace(ctx, request), coord.TenantOfKeyspace(request.Tenant))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", coord.ErrIdempotencyUnavailable, err)
	}
	return tenant, nil
}

// Reserve implements coord.Idempotency with a quorum read, and keeps no reservation. The read must find every
// assignment: a request that a limit rejects takes no further step, and would be reported as not applied.
func (s *Store) Reserve(
	ctx context.Context, request coord.IdempotentRequest, fp coord.Fingerprint,
	attempt coord.AttemptID, _ time.Duration,
) (coord.IdempotencyRecord, error) {
	record, err := s.find(ctx, &request)
	if err == nil && record.State == 0 {
		record = coord.IdempotencyRecord{State: coord.RecordReserved, Fingerprint: fp, Attempt: attempt}
	}
	return record, err
}

// keep is the step that changes no record.
func keep(*coord.IdempotencyRecord) bool { return false }

// find returns a request's record, or the zero record.
func (s *Store) find(ctx context.Context, request *coord.IdempotentRequest) (coord.IdempotencyRecord, error) {
	if request.Stamp != 0 { // A read has no ballot, and so could not tell a dropped record from none.
		return s.change(ctx, request, keep)
	}
	return s.Peek(ctx, request)
}

// Peek returns a request's record, or the zero record, by a quorum read. With a stamp, the caller must rule out by
// other means that the record has been dropped.
func (s *Store) Peek(ctx context.Context, request *coord.IdempotentRequest) (coord.IdempotencyRecord, error) {
	key, err := s.locate(ctx, request)
	if err != nil {
		return coord.IdempotencyRecord{}, err
	}
	read, err := s.keys.Read(inKeyspace(ctx, request), coord.Free{}, coord.ReadRequest{
		Tenant: coord.TenantOfKeyspace(request.Tenant), Key: key, Level: coord.Quorum,
	})
	switch found := read.State(err == nil); {
	case errors.Is(err, coord.ErrKeyNotFound):
		return coord.IdempotencyRecord{}, nil
	case err != nil:
		return coord.IdempotencyRecord{}, fmt.Errorf("%w: %w", coord.ErrIdempotencyUnavailable, err)
	case s.options.Lifetime.Of(request.Stamp).MayHaveEnded(&found, read.Now):
		return s.change(ctx, request, keep)
	default:
		return s.decode(found.Value)
	}
}

// AssignVersion implements coord.Idempotency with a write if absent.
func (s *Store) AssignVersion(
	ctx context.Context, request coord.IdempotentRequest, fp coord.Fingerprint,
	attempt coord.AttemptID, version coord.Head, response []byte,
) (coord.IdempotencyRecord, error) {
	if _, err := idempotency.EncodeAssigned(&version, response); err != nil {
		return coord.IdempotencyRecord{}, err
	}
	return s.changeIn(ctx, coord.Invitation(attempt), &request, assignment(fp, attempt, version, response))
}

// assignment returns the step that creates a record, unless there is one.
func assignment(
	fp coord.Fingerprint, attempt coord.AttemptID, version coord.Head, response []byte,
) func(*coord.IdempotencyRecord) bool {
	return func(record *coord.IdempotencyRecord) bool {
		if record.State != 0 || attempt == (coord.AttemptID{}) {
			return false
		}
		*record = coord.IdempotencyRecord{
			State: coord.RecordAssigned, Fingerprint: fp, Attempt: attempt, Version: version, Response: response,
		}
		return true
	}
}

// SkipsComplete reports whether Complete does nothing. That saves a plain write at Quorum a round of Paxos: every later
// version of the key shows that the write has taken effect (coord.Head.Fate).
func (*Store) SkipsComplete(version coord.Head, level coord.Level) bool {
	return level == coord.Quorum && !version.Conditional()
}

// Complete implements coord.Idempotency, and makes the record's TTL begin again.
func (s *Store) Complete(
	ctx context.Context, request coord.IdempotentRequest, version coord.Head, level coord.Level,
) error {
	if err := idempotency.CheckLevel(level); err != nil || s.SkipsComplete(version, level) {
		return err
	}
	_, err := s.change(ctx, &request, func(record *coord.IdempotencyRecord) bool {
		if record.State == 0 || record.Version.Compare(&version) != 0 || record.Level >= level {
			return false
		}
		record.State = coord.RecordDone
		record.Level = level
		return true
	})
	return err
}

// Release implements coord.Idempotency, and does nothing, because the Store keeps no reservations.
func (*Store) Release(context.Context, coord.IdempotentRequest, coord.AttemptID) error { return nil }

// Retract implements coord.Idempotency.
func (s *Store) Retract(
	ctx context.Context, request coord.IdempotentRequest, attempt coord.AttemptID, version coord.Head,
) error {
	_, err := s.change(ctx, &request, func(record *coord.IdempotencyRecord) bool {
		if record.State != coord.RecordAssigned || record.Attempt != attempt || record.Version.Compare(&version) != 0 {
			return false
		}
		*record = coord.IdempotencyRecord{}
		return true
	})
	return err
}

// Ping implements coord.Idempotency, and always succeeds. The health of the storage nodes is judged elsewhere.
func (*Store) Ping(context.Context) error { return nil }

// Close implements coord.Idempotency, and does nothing.
func (*Store) Close() error { return nil }

// change runs one atomic step on a record, and returns the record after the step. The step must be pure, and reports
// whether the step has changed the record. The zero record stands for none, and replaces a record that has ended.
func (s *Store) change(
	ctx context.Context, request *coord.IdempotentRequest, step func(*coord.IdempotencyRecord) bool,
) (coord.IdempotencyRecord, error) {
	return s.changeIn(ctx, coord.Invitation{}, request, step)
}

// changeIn is like change, but uses the round that Prepare has started, if that still waits.
func (s *Store) changeIn(
	ctx context.Context, round coord.Invitation, request *coord.IdempotentRequest,
	step func(*coord.IdempotencyRecord) bool,
) (coord.IdempotencyRecord, error) {
	key, err := s.locate(ctx, request)
	if err != nil {
		return coord.IdempotencyRecord{}, err
	}
	return recordOf(s.keys.Update(inKeyspace(ctx, request), coord.Free{}, s.update(key, round, request, step)))
}

// update returns the conditional operation that runs a step on the record under a key.
func (s *Store) update(
	key string, round coord.Invitation, request *coord.IdempotentRequest, step func(*coord.IdempotencyRecord) bool,
) coord.UpdateRequest {
	lifetime := s.options.Lifetime.Of(request.Stamp)
	valueType := s.typeOf(request)
	return coord.UpdateRequest{
		Tenant: coord.TenantOfKeyspace(request.Tenant), Key: key, NeedsValue: true, Fence: request.Stamp.End(),
		Joins: round,
		Update: func(found coord.State, _ time.Time) (coord.Mutation, any) {
			var record coord.IdempotencyRecord
			holds := lifetime.Holds(&found)
			if holds {
				var err error
				if record, err = s.decode(found.Value); err != nil {
					return coord.Mutation{}, err
				}
			}
			switch changed := step(&record); {
			case record.State == 0 && found.Exists:
				return coord.Mutation{Kind: coord.MutationDelete}, record
			case !changed:
				return coord.Mutation{}, record
			}
			set := Set(idempotency.Encode(&record))
			set.Type = valueType
			// Full disks must not stop a deletion, or the end of a request.
			set.Auxiliary = holds || record.Version.Tombstone
			return set, record
		},
	}
}

// recordOf converts the result of Store.update.
func recordOf(result coord.UpdateResult, err error) (coord.IdempotencyRecord, error) {
	record, ok := result.Response.(coord.IdempotencyRecord)
	if errors.Is(err, coord.ErrLateStamp) {
		return record, err
	}
	if !ok {
		corrupt, _ := result.Response.(error)
		return record, fmt.Errorf("%w: %w", coord.ErrIdempotencyUnavailable, cmp.Or(err, corrupt, coord.ErrContention))
	}
	return record, nil
}
