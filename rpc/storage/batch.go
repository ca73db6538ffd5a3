package storage

import (
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// batch builds a message of operations. The memory is reused for the next message.
type batch struct {
	message    storagepb.ExchangeRequest
	operations []*storagepb.Operation
	versions   []*versionMessage
}

func (b *batch) len() int { return len(b.message.Operations) }

// add appends a call to the batch. left is the time until the call's deadline.
func (b *batch) add(id uint64, call *coord.Call, left time.Duration, acceptLarge bool) {
	n := b.len()
	if n == len(b.operations) {
		b.operations = append(b.operations, new(storagepb.Operation))
		b.versions = append(b.versions, new(versionMessage))
	}
	op := b.operations[n]
	op.Id = id
	op.Kind = storagepb.Kind(call.Kind)
	op.Keyspace = call.Keyspace
	op.Key = call.Key
	op.Token = uint64(call.Token)
	op.Epoch, op.Generation, op.Snapshot = call.Epoch, call.Generation, uint64(call.Snapshot)
	op.Intent, op.Reserve = storagepb.Intent(call.Intent), uint32(call.Reserve)
	op.TimeoutMs = uint32(min(max(left.Milliseconds(), 1), maxCallTime.Milliseconds()))
	op.AcceptLarge = acceptLarge
	op.Version = nil
	op.NodeIncarnation, op.NodeClock = 0, 0
	op.HoldUs, op.Repeats = uint32(min(call.Hold, maxHold).Microseconds()), call.Repeats
	op.Claim, op.Exclusive = int64(call.Priority.Since), call.Priority.Exclusive
	op.TraceHigh, op.TraceLow, op.TraceSpan = call.Trace.High, call.Trace.Low, call.Trace.Span
	switch call.Kind {
	case coord.CallApply:
		op.Version = b.versions[n].set(&call.Version.Head, call.Version.Value)
	case coord.CallDrop, coord.CallPrepare, coord.CallRelease:
		op.Version = b.versions[n].set(&call.Version.Head, nil)
	}
	if op.Version != nil {
		op.NodeIncarnation, op.NodeClock = call.Incarnation, uint64(call.NodeClock)
	}
	b.message.Operations = b.operations[:n+1]
}

// clear empties the batch, and drops the references to values.
func (b *batch) clear() {
	for i := range b.message.Operations {
		b.versions[i].clear()
	}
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
