package client

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// outgoing is a reusable stream message that carries one batch of calls.
type outgoing struct {
	message    coordinatorpb.PipelineRequest
	operations []*coordinatorpb.PipelineOperation
}

func (m *outgoing) len() int { return len(m.message.Operations) }

func (m *outgoing) add(id uint64, c *call, left time.Duration) {
	n := m.len()
	if n == len(m.operations) {
		m.operations = append(m.operations, new(coordinatorpb.PipelineOperation))
	}
	op := m.operations[n]
	*op = coordinatorpb.PipelineOperation{
		Id:             id,
		Kind:           c.kind,
		TenantId:       c.tenant,
		Key:            c.key,
		Value:          c.value,
		Consistency:    string(c.level),
		IdempotencyKey: c.idempotencyKey,
		StampMs:        c.stampMs,
		Traceparent:    c.traceparent,
		TimeoutMs:      uint32(min(max(left.Milliseconds(), 1), math.MaxUint32)),
		MaxValueBytes:  inlineBytes,
		Raw:            c.raw,
		Type:           c.valueType,
		TtlSeconds:     seconds(c.ttl),
		Condition:      c.condition,
		KeepTtl:        c.keepTTL,
		ExpiresAtMs:    c.expiresAt,
	}
	if by := c.increment; by != nil {
		op.Delta = by.Delta
		op.Min = by.Min
		op.Max = by.Max
		op.Initial = by.Initial
	}
	if c.short != nil {
		op.Key = ""
		op.MaxValueBytes = 0
		c.short.fill(op)
	}
	m.message.Operations = m.operations[:n+1]
}

// operationOverhead bounds the bytes of an encoded operation apart from strings: numbers, tags, lengths and framing.
const operationOverhead = 172

// encodedBytes returns an upper bound for the bytes that the call adds to a stream.
func (c *call) encodedBytes() int {
	if c.short != nil {
		return operationOverhead + len(c.tenant) + len(c.idempotencyKey) + len(c.traceparent) + c.short.size()
	}
	return operationOverhead + len(c.tenant) + len(c.key) + len(c.value) + len(c.level) + len(c.idempotencyKey) +
		len(c.traceparent) + len(c.valueType) + c.condition.SizeVT()
}

// clear drops the sent values, which the reused message would otherwise keep in memory.
func (m *outgoing) clear() {
	for _, op := range m.message.Operations {
		op.Value = nil
		op.List = nil
		op.Query = nil
		op.Transaction = nil
	}
	m.message.Operations = m.operations[:0]
}

// timeOf converts a time from Unix milliseconds. 0, which means never, becomes the zero Time.
func timeOf(ms int64) time.Time {
	if ms == 0 {
		return time.Time{}
	}
	return time.UnixMilli(ms)
}

func clockOf(m *coordinatorpb.VectorClock, known *stream.Strings) []ClockEntry {
	entries := m.GetEntries()
	if len(entries) == 0 {
		return nil
	}
	clock := make([]ClockEntry, len(entries))
	for i, e := range entries {
		clock[i] = ClockEntry{known.Copy(e.CoordinatorNodeId), e.LogicalTimestamp}
	}
	return clock
}

// decode copies the result from a stream response into the call, or returns the operation's error.
func (c *call) decode(a *coordinatorpb.PipelineAnswer, in *codec.Inbound, known *stream.Strings) *Error {
	switch {
	case a.Status != nil:
		return operationError(a.Status)
	case c.short != nil:
		return c.short.keep(a, in)
	case a.ValueOmitted:
		return errNeedsRPC
	}
	if c.full {
		clock := clockOf(a.VectorClock, known)
		if c.mutates() {
			c.written = WriteResult{
				Clock: clock, Replicas: int(a.ReplicaCount), Level: Level(known.Copy(a.Consistency)),
				Duplicate: a.IsDuplicate,
				Version:   strings.Clone(a.Version),
			}
		} else {
			c.found.Clock = clock
			c.found.UpdatedAt = time.UnixMilli(a.UpdatedAt)
			c.found.Version = strings.Clone(a.Version)
			c.found.Type = strings.Clone(a.Type)
			c.found.ExpiresAt = timeOf(a.ExpiresAtMs)
		}
	}
	if c.increment != nil {
		c.number, _ = strconv.ParseInt(string(a.Value), 10, 64)
	}
	if !c.mutates() {
		if len(a.Value) > stream.AliasBytes {
			in.Detach()
			c.found.Value = a.Value[:len(a.Value):len(a.Value)]
		} else {
			c.found.Value = append(make([]byte, 0, len(a.Value)), a.Value...)
		}
	}
	return nil
}
