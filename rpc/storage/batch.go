package storage

import (
	"slices"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// wireKinds has the kind of each operation, with the kind of its call.
var wireKinds = [...]coord.CallKind{
	storagepb.Kind_KIND_HEAD:         coord.CallHead,
	storagepb.Kind_KIND_READ:         coord.CallRead,
	storagepb.Kind_KIND_APPLY:        coord.CallApply,
	storagepb.Kind_KIND_DROP:         coord.CallDrop,
	storagepb.Kind_KIND_PREPARE:      coord.CallPrepare,
	storagepb.Kind_KIND_RELEASE:      coord.CallRelease,
	storagepb.Kind_KIND_SCAN:         callScan,
	storagepb.Kind_KIND_PREPARE_KEYS: coord.CallPrepareKeys,
	storagepb.Kind_KIND_ACCEPT_KEYS:  coord.CallAcceptKeys,
	storagepb.Kind_KIND_RELEASE_KEYS: coord.CallReleaseKeys,
	storagepb.Kind_KIND_HEAD_KEYS:    coord.CallHeadKeys,
	storagepb.Kind_KIND_APPLY_KEYS:   coord.CallApplyKeys,
}

// wireKindOf returns the kind of a call's operation. An unknown kind becomes one that every node rejects.
func wireKindOf(kind coord.CallKind) storagepb.Kind {
	return storagepb.Kind(max(slices.Index(wireKinds[:], kind), 0))
}

// callKindOf returns the kind of an operation's call, or 0 if it is unknown.
func callKindOf(kind storagepb.Kind) coord.CallKind {
	if kind < 0 || int(kind) >= len(wireKinds) {
		return 0
	}
	return wireKinds[kind]
}

// batch builds a message of operations. The memory is reused for the next message.
type batch struct {
	message    storagepb.ExchangeRequest
	operations []*storagepb.Operation
	versions   []*versionMessage
	rounds     roundMessages
	scans      int // scans counts the operations that are short scans.
}

func (b *batch) len() int { return len(b.message.Operations) }

// timeLeft returns the time until a call's deadline, and at most maxCallTime.
func timeLeft(call *coord.Call) time.Duration {
	if call.Deadline.IsZero() {
		return maxCallTime
	}
	return min(time.Until(call.Deadline), maxCallTime)
}

// add appends a call to the batch. left is the time until the call's deadline.
func (b *batch) add(id uint64, call *coord.Call, left time.Duration, acceptLarge bool) {
	n := b.len()
	if n == len(b.operations) {
		b.operations = append(b.operations, new(storagepb.Operation))
		b.versions = append(b.versions, new(versionMessage))
	}
	op := b.operations[n]
	*op = storagepb.Operation{
		Id:          id,
		Kind:        wireKindOf(call.Kind),
		Keyspace:    call.Keyspace,
		Key:         call.Key,
		Token:       uint64(call.Token),
		Epoch:       call.Epoch,
		Generation:  call.Generation,
		Snapshot:    uint64(call.Snapshot),
		Intent:      storagepb.Intent(call.Intent),
		Reserve:     uint32(call.Reserve),
		TimeoutMs:   uint32(min(max(left.Milliseconds(), 1), maxCallTime.Milliseconds())),
		AcceptLarge: acceptLarge,
		MaxValue:    uint32(call.MaxValue),
		HoldUs:      uint32(min(call.Hold, maxHold).Microseconds()),
		Repeats:     call.Repeats,
		Claim:       int64(call.Priority.Since),
		Exclusive:   call.Priority.Exclusive,
		TraceHigh:   call.Trace.High,
		TraceLow:    call.Trace.Low,
		TraceSpan:   call.Trace.Span,
	}
	switch call.Kind {
	case coord.CallHead:
		_, op.CatalogSummary = call.Caller.(*summaryCaller)
	case callScan:
		op.Scan = call.Caller.(*shortScan).request
		b.scans++
	case coord.CallApply:
		op.Version = b.versions[n].set(&call.Version.Head, call.Version.Value)
	case coord.CallDrop, coord.CallPrepare, coord.CallRelease, coord.CallReleaseKeys:
		op.Version = b.versions[n].set(&call.Version.Head, nil)
	case coord.CallPrepareKeys, coord.CallAcceptKeys:
		op.Version = b.versions[n].set(&call.Version.Head, nil)
		b.rounds.setRound(op, call.Round)
	case coord.CallHeadKeys, coord.CallApplyKeys:
		b.rounds.setRound(op, call.Round)
	}
	if op.Version != nil || call.Kind == coord.CallApplyKeys {
		op.NodeIncarnation = call.Incarnation
		op.NodeClock = uint64(call.NodeClock)
		op.AsksTimestamp = call.Asks.Timestamp
		op.AsksHash = call.Asks.Hash
	}
	b.message.Operations = b.operations[:n+1]
}

// clear empties the batch, and drops the references to values.
func (b *batch) clear() {
	for i, op := range b.message.Operations {
		op.Scan = nil
		b.versions[i].clear()
	}
	b.rounds.clear()
	b.scans = 0
	b.message.Operations = b.operations[:0]
}

// Messages counts messages of batched operations, and the operations. The zero value is ready. All methods are safe
// for concurrent use.
type Messages struct{ messages, operations atomic.Uint64 }

func (m *Messages) add(operations int) {
	m.messages.Add(1)
	m.operations.Add(uint64(operations))
}

// Count returns the total numbers of messages and operations.
func (m *Messages) Count() (messages, operations uint64) {
	return m.messages.Load(), m.operations.Load()
}
