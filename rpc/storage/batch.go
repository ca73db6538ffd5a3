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
	scans      int // scans counts the operations that are short scans.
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
	*op = storagepb.Operation{
		Id:          id,
		Kind:        storagepb.Kind(call.Kind),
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
	case coord.CallRead:
		if scan, ok := call.Caller.(*shortScan); ok {
			op.Kind = storagepb.Kind_KIND_SCAN
			op.Scan = scan.request
			b.scans++
		}
	case coord.CallApply:
		op.Version = b.versions[n].set(&call.Version.Head, call.Version.Value)
	case coord.CallDrop, coord.CallPrepare, coord.CallRelease:
		op.Version = b.versions[n].set(&call.Version.Head, nil)
	}
	if op.Version != nil {
		op.NodeIncarnation = call.Incarnation
		op.NodeClock = uint64(call.NodeClock)
	}
	b.message.Operations = b.operations[:n+1]
}

// clear empties the batch, and drops the references to values.
func (b *batch) clear() {
	for i, op := range b.message.Operations {
		op.Scan = nil
		b.versions[i].clear()
	}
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
