// Package batch runs a BatchWriteRequest or BatchReadRequest as independent operations, for gRPC and HTTP.
//
// The command "go test ./rpc/grpcapi ./ops/test/protocols/parity" tests this package.
package batch

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/limit"
)

const (
	// MaxBytes limits the total size of the values that a batch writes, and MaxReadBytes of those that it reads.
	MaxBytes     = 10 << 20
	MaxReadBytes = coord.MaxWholeBytes
	// MaxReads limits the keys that a batch reads.
	MaxReads = coord.MaxReadKeys
)

// A batch read starts with FirstReads concurrent reads, because the values may be large.
// Each finished read raises the concurrency by one, up to maxReads.
const (
	FirstReads = 8
	maxReads   = 64
)

// ErrFull is the error of a key whose value did not fit into the response.
var ErrFull = entry.ErrResponseFull

// Write starts the writes as fast as the tenant's limits allow, and returns the ended operations, one for each item.
// Write runs inside entry.Gate.Serve, after the protocol has checked the caller's access and the number of items.
// If ctx ends, started writes may still take effect.
func Write(ctx context.Context, gate *entry.Gate, req *coordinatorpb.BatchWriteRequest) ([]Operation, error) {
	if err := checkBatch(gate, req.TenantId, req.Consistency, len(req.Items)); err != nil {
		return nil, err
	}
	size := 0
	for _, item := range req.Items {
		size += len(item.Value)
	}
	if size > MaxBytes {
		return nil, check.Invalid("values are %d bytes in all, want at most %d", size, MaxBytes)
	}
	// Copy the request's strings, because the tenant cache may keep one, which would keep the whole message in memory.
	tenant := strings.Clone(req.TenantId)
	requests := make([]entry.KeyRequest, len(req.Items))
	for i, item := range req.Items {
		requests[i] = entry.KeyRequest{
			Tenant: tenant, Key: strings.Clone(item.Key), Value: item.Value, Delete: item.Delete,
			Consistency: req.Consistency, IdempotencyKey: strings.Clone(item.IdempotencyKey),
			Stamp:     coord.Stamp(item.StampMs),
			Condition: entry.ConditionOf(item.Condition), Expiry: entry.ExpiryOf(item),
		}
	}
	b := newBatch(ctx, gate, requests, false)
	b.admit(ctx)
	for i := b.started; i < len(requests); i++ {
		if err := b.makeRoom(ctx, len(requests)); err != nil {
			return nil, err
		}
		if b.rejected {
			break
		}
		o := b.next()
		requests[i].More = len(requests) >= coord.MinGatheredWrites && b.startsAnother()
		gate.StartWrite(ctx, &o.Operation, &requests[i], "", o)
	}
	if err := b.finish(ctx); err != nil {
		return nil, err
	}
	return b.operations, nil
}

// Read is like Write, but starts no further read once the values have enough bytes,
// so some keys may get no operation, or fail with ErrFull. At quorum, the keys that it reads show one moment.
// A request that IsWhole gets an operation for each key, and none of them is worth repeating alone.
// A value of more than maxValue bytes fails with tooLarge, unless maxValue is 0.
// The caller must release each operation.
func Read(
	ctx context.Context, gate *entry.Gate, req *coordinatorpb.BatchReadRequest, enough, maxValue int, tooLarge error,
) ([]Operation, error) {
	if err := checkBatch(gate, req.TenantId, req.Consistency, len(req.Keys)); err != nil {
		return nil, err
	}
	requests := make([]entry.KeyRequest, len(req.Keys))
	for i, key := range req.Keys {
		requests[i] = entry.KeyRequest{Tenant: req.TenantId, Key: key, Consistency: req.Consistency}
	}
	b := newBatch(ctx, gate, requests, true)
	if IsWhole(gate, req) {
		return b.readWhole(ctx, maxValue, tooLarge)
	}
	b.admit(ctx)
	if !b.rejected && gate.ReadsTogether(req.Consistency, len(requests)) {
		return b.readTogether(ctx, enough, maxValue, tooLarge)
	}
	for i := b.started; i < len(requests); i++ {
		if err := b.makeRoom(ctx, min(FirstReads+b.ended, maxReads)); err != nil {
			return nil, err
		}
		if b.rejected || b.bytes >= enough {
			break
		}
		o := b.next()
		o.TooLarge = tooLarge
		gate.StartRead(ctx, &o.Operation, &requests[i], maxValue, "", o)
	}
	if err := b.finish(ctx); err != nil {
		return nil, err
	}
	return b.operations[:b.started], nil
}

// IsWhole reports whether a request must fail rather than leave keys to another one, which would show another moment.
func IsWhole(gate *entry.Gate, req *coordinatorpb.BatchReadRequest) bool {
	return req.Whole && gate.ReadsTogether(req.Consistency, len(req.Keys))
}

// readWhole is Read for a request that IsWhole.
func (b *batch) readWhole(ctx context.Context, maxValue int, tooLarge error) ([]Operation, error) {
	together, err := b.gate.ReadWhole(ctx, b.requests)
	if err != nil {
		return nil, err
	}
	defer together.End()

	b.startTogether(ctx, together, len(b.requests), maxValue, tooLarge)
	if err := b.finish(ctx); err != nil {
		return nil, err
	}
	for i := range b.operations {
		if o := &b.operations[i]; o.mayPassLater() {
			err := o.Err
			b.abandon()
			return nil, err
		}
	}
	return b.operations, nil
}

// readTogether is Read for keys that can show one moment. It reads those for which the tenant's rate pays in time.
func (b *batch) readTogether(ctx context.Context, enough, maxValue int, tooLarge error) ([]Operation, error) {
	paid := 0
	var err error
	for paid < len(b.requests) && err == nil {
		if _, err = b.group.Await(ctx); err == nil {
			paid++
		}
	}
	b.release()
	b.group = nil
	if err != nil && !errors.Is(err, limit.ErrRate) {
		return nil, err
	}

	together, failure := b.gate.ReadTogether(ctx, b.requests[:paid], enough)
	if failure != nil {
		err = failure
		paid = 0
	} else {
		defer together.End()
	}

	b.startTogether(ctx, together, paid, maxValue, tooLarge)
	b.rejectRest(err)
	if err := b.finish(ctx); err != nil {
		return nil, err
	}
	return b.operations, nil
}

// startTogether starts the operations of the first keys, which have been read already.
func (b *batch) startTogether(ctx context.Context, together *entry.Together, keys, maxValue int, tooLarge error) {
	b.began = time.Now()
	for i := range keys {
		o := b.next()
		o.Together = together
		o.TooLarge = tooLarge
		b.gate.StartRead(ctx, &o.Operation, &b.requests[i], maxValue, "", o)
	}
}

func checkBatch(gate *entry.Gate, tenant, consistency string, items int) error {
	if items == 0 {
		return check.Invalid("the batch is empty, want 1 to %d items", entry.MaxBatchItems)
	}
	return gate.Checker.Batch(tenant, consistency)
}

// batch tracks the operations of one batch request. Only the request's handler uses the batch.
type batch struct {
	gate       *entry.Gate
	call       *entry.Call
	began      time.Time
	requests   []entry.KeyRequest
	readOnly   bool
	group      *entry.Group // group is nil if the batch was not admitted.
	operations []Operation
	results    chan *Operation // results queues the finished operations until wait receives them.

	started  int
	inFlight int
	ended    int
	bytes    int  // bytes is the total size of the values read so far.
	rejected bool // rejected is set once the tenant's limits have ended all operations that had not started.
}

// Operation is one operation of a batch.
type Operation struct {
	entry.Operation
	batch *batch
}

// mayPassLater reports whether the operation has failed for another cause than its key, such as a lack of memory.
func (o *Operation) mayPassLater() bool {
	ofKey := []entry.Code{entry.NotFound, entry.InvalidArgument, entry.PermissionDenied}
	return o.Failure != nil && !slices.Contains(ofKey, o.Failure.Code)
}

func newBatch(ctx context.Context, gate *entry.Gate, requests []entry.KeyRequest, readOnly bool) *batch {
	return &batch{
		gate: gate, call: entry.CallOf(ctx), began: time.Now(), requests: requests, readOnly: readOnly,
		operations: make([]Operation, len(requests)), results: make(chan *Operation, len(requests)),
	}
}

// admit checks the whole batch against the tenant's limits, and admits or rejects all operations.
// Validation is separate, because each operation has a status.
func (b *batch) admit(ctx context.Context) {
	group := b.gate.NewGroup(b.call.Caller, b.requests[0].Tenant, limit.Divisible)
	for i := range b.requests {
		group.Add(&b.requests[i], b.readOnly)
	}
	if err := group.Admit(ctx); err != nil {
		b.rejectRest(err)
	} else {
		b.group = group
	}
}

// rejectRest ends the operations that have not started.
func (b *batch) rejectRest(err error) {
	b.rejected = true
	for i := b.started; i < len(b.requests); i++ {
		o := b.next()
		o.Method = b.requests[i].WriteMethod()
		if b.readOnly {
			o.Method = entry.ReadKey
		}
		b.gate.Reject(&o.Operation, &b.requests[i], err, o)
	}
}

// makeRoom waits until the number of operations in flight is below the argument most, and the tenant's rates allow
// the next operation. If they do not in time, it rejects the rest. After an error, the batch must not be used.
func (b *batch) makeRoom(ctx context.Context, most int) error {
	for b.inFlight >= min(most, b.group.Width()) {
		if err := b.wait(ctx); err != nil {
			return err
		}
	}

	waited, err := b.group.Await(ctx)
	if waited {
		b.began = time.Now() // The operation's timeout does not include the wait for the rate limit.
	}
	switch {
	case errors.Is(err, limit.ErrRate):
		b.rejectRest(err)
	case err != nil:
		go b.abandon()
		return err
	}
	return nil
}

// startsAnother reports whether a further operation can start without waiting for one to end.
func (b *batch) startsAnother() bool {
	return b.started < len(b.requests) && b.inFlight < b.group.Width()
}

// next returns the batch's next operation to start.
func (b *batch) next() *Operation {
	o := &b.operations[b.started]
	o.batch = b
	o.Source = b.call.Source
	o.Caller = b.call.Caller
	o.Began = b.began
	o.Group = b.group
	b.started++
	b.inFlight++
	return o
}

// finish waits until all operations have ended. After an error, the batch must not be used.
func (b *batch) finish(ctx context.Context) error {
	for b.inFlight > 0 {
		if err := b.wait(ctx); err != nil {
			return err
		}
	}
	b.release()
	return nil
}

func (b *batch) release() {
	if b.group != nil {
		b.group.Release()
	}
}

// Ended queues the finished operation for batch.wait.
func (o *Operation) Ended() { o.batch.results <- o }

// wait waits until one more operation has ended, and fails if the client goes away.
// After an error, the batch must not be used.
func (b *batch) wait(ctx context.Context) error {
	select {
	case o := <-b.results:
		b.inFlight--
		b.ended++
		b.bytes += len(o.Read.Value)
		return nil
	case <-ctx.Done():
		go b.abandon()
		return ctx.Err()
	}
}

// abandon waits for the operations in flight, and then releases all operations.
func (b *batch) abandon() {
	for range b.inFlight {
		<-b.results
	}
	b.release()
	for i := range b.started {
		b.operations[i].Release()
	}
}
