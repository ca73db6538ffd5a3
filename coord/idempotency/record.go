// Package idempotency identifies, checks and encodes idempotency records for all stores.
package idempotency

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
)

// ErrOlderCopy means that a store rejects calls because the store was restored from an outdated copy,
// and lacks records.
var ErrOlderCopy = errors.New("an older copy")

// HashBytes is the length of a Hash: long enough to resist collisions, and short because every record has a Hash.
const HashBytes = 20

// Hash identifies the idempotency record of a request, without revealing the tenant or the key.
func Hash(k *coord.IdempotentRequest) [HashBytes]byte { return hash(k.Tenant, k.Key, k.IdempotencyKey) }

// EntryName returns the name of a request's entry in coord.Responses, given the id of the cluster.
func EntryName(cluster string, k *coord.IdempotentRequest) string {
	name := hash(cluster, k.Tenant, k.Key, k.IdempotencyKey)
	return string(name[:])
}

func hash(parts ...string) [HashBytes]byte {
	b := make([]byte, 0, 256)
	for _, part := range parts {
		// A length before each hashed string makes the encoding unambiguous.
		b = binary.AppendUvarint(b, uint64(len(part)))
		b = append(b, part...)
	}
	sum := sha256.Sum256(b)
	return [HashBytes]byte(sum[:])
}

// EncodeAssigned encodes the part of an idempotency record that holds the write's version and the client's response.
// Input that DecodeAssigned would not accept fails with coord.ErrInvalidRequest.
func EncodeAssigned(version *coord.Head, response []byte) ([]byte, error) {
	if len(response) > coord.MaxResponseBytes {
		return nil, fmt.Errorf("assign version in idempotency record: %w: response has %d bytes, want at most %d",
			coord.ErrInvalidRequest, len(response), coord.MaxResponseBytes)
	}
	if !version.Exists() || version.Timestamp < 0 || version.Writer.ID == "" {
		return nil, fmt.Errorf("assign version in idempotency record: %w: version %s", coord.ErrInvalidRequest, version)
	}
	b := headcodec.AppendHead(make([]byte, 0, 96), version)
	if _, _, err := headcodec.DecodeHead(b, nil); err != nil {
		return nil, fmt.Errorf("assign version in idempotency record: %w: %w", coord.ErrInvalidRequest, err)
	}
	return append(b, response...), nil
}

// DecodeAssigned decodes what EncodeAssigned returns into a record.
func DecodeAssigned(c *coord.IdempotencyRecord, b []byte) error {
	head, response, err := headcodec.DecodeHead(b, nil)
	if err != nil {
		return fmt.Errorf("decode idempotency record: %w", err)
	}
	if len(response) > coord.MaxResponseBytes {
		return fmt.Errorf("decode idempotency record: %w: its response has %d bytes, want at most %d",
			coord.ErrCorrupt, len(response), coord.MaxResponseBytes)
	}
	c.Version = head
	if len(response) > 0 {
		c.Response = bytes.Clone(response)
	}
	return nil
}

// CheckLevel fails with coord.ErrInvalidRequest unless level is One, Quorum or All.
func CheckLevel(level coord.Level) error {
	if level == coord.LevelDefault || level > coord.All {
		return fmt.Errorf("complete idempotency record: %w: level %d", coord.ErrInvalidRequest, level)
	}
	return nil
}

// A record has the following binary form:
//
//	format (1 byte, 1) | stage | fingerprint (16) | attempt (16) |
//	from StageAssigned on: head | response
const (
	format = 1
	fixed  = 2 + 16 + 16
)

// The stage of a record only increases: StageReserved, StageAssigned, and then StageAssigned plus the highest
// consistency level at which the request was completed.
const (
	StageReserved = 1
	StageAssigned = 2
	stageLast     = StageAssigned + byte(coord.All)
)

// usualBytes is enough for the record of a plain write to a key that three coordinators have written.
const usualBytes = 160

// Encode returns the binary form of an idempotency record.
func Encode(record *coord.IdempotencyRecord) []byte {
	return Append(make([]byte, 0, usualBytes), record)
}

// Append appends the binary form of an idempotency record to dst.
func Append(dst []byte, c *coord.IdempotencyRecord) []byte {
	stage := byte(StageReserved)
	if c.State != coord.RecordReserved {
		stage = StageAssigned + byte(c.Level)
	}
	dst = append(dst, format, stage)
	dst = append(dst, c.Fingerprint[:]...)
	dst = append(dst, c.Attempt[:]...)
	if c.State != coord.RecordReserved {
		dst = append(headcodec.AppendHead(dst, &c.Version), c.Response...)
	}
	return dst
}

// Decode decodes the binary form of a record. Every error wraps coord.ErrCorrupt.
func Decode(b []byte) (coord.IdempotencyRecord, error) {
	corrupt := func(reason string, value int) (coord.IdempotencyRecord, error) {
		return coord.IdempotencyRecord{}, fmt.Errorf("decode idempotency record: %w: %s %d",
			coord.ErrCorrupt, reason, value)
	}
	switch {
	case len(b) < fixed:
		return corrupt("its length is", len(b))
	case b[0] != format:
		return corrupt("this release supports format 1, not", int(b[0]))
	case b[1] < StageReserved || b[1] > stageLast:
		return corrupt("unknown stage", int(b[1]))
	}
	c := coord.IdempotencyRecord{State: coord.RecordReserved}
	copy(c.Fingerprint[:], b[2:])
	copy(c.Attempt[:], b[18:])
	rest := b[fixed:]
	if stage := b[1]; stage >= StageAssigned {
		c.State = coord.RecordAssigned
		c.Level = coord.Level(stage - StageAssigned)
		if c.Level != coord.LevelDefault {
			c.State = coord.RecordDone
		}
		if err := DecodeAssigned(&c, rest); err != nil {
			return coord.IdempotencyRecord{}, err
		}
		return c, nil
	}
	if len(rest) > 0 {
		return corrupt("trailing bytes:", len(rest))
	}
	return c, nil
}
