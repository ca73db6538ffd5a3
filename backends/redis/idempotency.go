package redis

import (
	"context"
	"fmt"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/idempotency"
)

// Reserve implements coord.Idempotency.
func (s *Store) Reserve(
	ctx context.Context, key coord.IdempotentRequest, fp coord.Fingerprint,
	attempt coord.AttemptID, lease time.Duration,
) (coord.IdempotencyRecord, error) {
	reserved := coord.IdempotencyRecord{State: coord.RecordReserved, Fingerprint: fp, Attempt: attempt}
	reply, err := s.do(ctx, reserveScript, &key, idempotency.Append(nil, &reserved), milliseconds(lease), s.waits())
	if err != nil {
		return coord.IdempotencyRecord{}, err
	}
	if reply == int64(1) {
		return reserved, nil
	}
	return s.decode(reserveScript, reply)
}

// AssignVersion implements coord.Idempotency.
func (s *Store) AssignVersion(
	ctx context.Context, key coord.IdempotentRequest, _ coord.Fingerprint,
	attempt coord.AttemptID, version coord.Head, response []byte,
) (coord.IdempotencyRecord, error) {
	assigned, err := idempotency.EncodeAssigned(&version, response)
	if err != nil {
		return coord.IdempotencyRecord{}, err
	}
	reply, err := s.do(ctx, assignScript, &key, attempt[:], assigned, s.waits(), milliseconds(s.opts.TTL))
	if err != nil || reply == int64(0) {
		return coord.IdempotencyRecord{}, err
	}
	return s.decode(assignScript, reply)
}

// Complete implements coord.Idempotency.
func (s *Store) Complete(
	ctx context.Context, key coord.IdempotentRequest, version coord.Head, level coord.Level,
) error {
	if err := idempotency.CheckLevel(level); err != nil {
		return err
	}
	_, err := s.do(ctx, completeScript, &key, versionPrefix(&version), []byte{idempotency.StageAssigned + byte(level)})
	return err
}

// Release implements coord.Idempotency.
func (s *Store) Release(ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID) error {
	_, err := s.do(ctx, releaseScript, &key, attempt[:])
	return err
}

// Retract implements coord.Idempotency.
func (s *Store) Retract(
	ctx context.Context, key coord.IdempotentRequest, attempt coord.AttemptID, version coord.Head,
) error {
	_, err := s.do(ctx, retractScript, &key, attempt[:], versionPrefix(&version))
	return err
}

func (s *Store) decode(script *script, reply any) (coord.IdempotencyRecord, error) {
	value, ok := reply.(string)
	if !ok {
		return coord.IdempotencyRecord{}, s.unavailable(script.name+" idempotency record",
			fmt.Errorf("the response is %T, want a record", reply))
	}
	record, err := idempotency.Decode([]byte(value))
	if err != nil {
		return coord.IdempotencyRecord{}, s.unavailable(script.name+" idempotency record", err)
	}
	return record, nil
}

// isAssigned reports whether a Redis response is an idempotency record that already holds the write's version.
func isAssigned(reply any) bool {
	value, ok := reply.(string)
	return ok && len(value) > 1 && value[1] >= idempotency.StageAssigned
}

// milliseconds rounds up to at least 1, because Redis rejects an expiry of 0.
func milliseconds(d time.Duration) int64 {
	return max(int64((d+time.Millisecond-1)/time.Millisecond), 1)
}

// waits returns the argument that tells the Lua scripts whether the store waits for Redis replicas.
func (s *Store) waits() string {
	if s.opts.WaitReplicas > 0 {
		return "1"
	}
	return "0"
}
