package api

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/limit"
)

// A batch read starts with a few reads at once, because its values may be large.
// Each read that has ended makes room for one more, up to a limit.
const (
	firstBatchReads = 8
	maxBatchReads   = 64
)

// maxBatchCurrent limits the bytes of the values in the errors of a BatchWriteResponse,
// which must not be larger than gRPC clients accept by default.
const maxBatchCurrent = defaultResponse / 2

var (
	errBatchFull    = fmt.Errorf("%w: the response is full, read this key again", coord.ErrOverloaded)
	errBatchedValue = tooLarge("max_response_bytes")
)

// BatchWrite starts the writes as fast as the limits allow, and waits for all of them.
func (s *service) BatchWrite(ctx context.Context, req *coordinatorpb.BatchWriteRequest) (*coordinatorpb.BatchWriteResponse, error) {
	if err := s.checkBatch(req.TenantId, req.Consistency, len(req.Items)); err != nil {
		return nil, err
	}
	size := 0
	for _, item := range req.Items {
		size += len(item.Value)
	}
	if size > maxBatchBytes {
		return nil, fmt.Errorf("%w: values are %d bytes in all, want at most %d", coord.ErrInvalidRequest, size, maxBatchBytes)
	}
	// Caches may keep strings for longer than the values, so they must not share memory.
	tenant := strings.Clone(req.TenantId)
	requests := make([]entry.KeyRequest, len(req.Items))
	for i, item := range req.Items {
		requests[i] = entry.KeyRequest{
			Tenant: tenant, Key: strings.Clone(item.Key), Value: item.Value, Delete: item.Delete, TTLSeconds: item.TtlSeconds,
			Consistency: req.Consistency, IdempotencyKey: strings.Clone(item.IdempotencyKey),
			Condition: conditionOf(item.Condition), KeepTTL: item.KeepTtl, ExpiresAt: item.ExpiresAtMs,
		}
	}
	b := s.newBatch(ctx, requests, false)
	for i := b.started; i < len(requests); i++ {
		if err := b.makeRoom(ctx, len(requests)); err != nil {
			return nil, err
		}
		o := b.next()
		s.gate.StartWrite(ctx, &o.Operation, &requests[i], "", o)
	}
	if err := b.finish(ctx); err != nil {
		return nil, err
	}
	resp := &coordinatorpb.BatchWriteResponse{Results: make([]*coordinatorpb.BatchWriteResult, len(req.Items))}
	current := 0
	for i, item := range req.Items {
		o, result := &b.operations[i], new(coordinatorpb.BatchWriteResult)
		if result.Status = operationStatus(o.Failure); result.Status == nil {
			result.Response = writeResponse(item.Key, item.IdempotencyKey, &o.Write)
		} else if c := result.Status.Current; c != nil {
			if current += len(c.Value); current > maxBatchCurrent {
				c.Value, c.ValueOmitted = nil, true
			}
		}
		resp.Results[i] = result
	}
	return resp, nil
}

// BatchRead reads as many keys at once as the size of their values permits.
func (s *service) BatchRead(ctx context.Context, req *coordinatorpb.BatchReadRequest) (*coordinatorpb.BatchReadResponse, error) {
	if err := s.checkBatch(req.TenantId, req.Consistency, len(req.Keys)); err != nil {
		return nil, err
	}
	requests := make([]entry.KeyRequest, len(req.Keys))
	for i, key := range req.Keys {
		requests[i] = entry.KeyRequest{Tenant: req.TenantId, Key: key, Consistency: req.Consistency}
	}
	b := s.newBatch(ctx, requests, true)
	limit := responseLimit(req.MaxResponseBytes)
	for i := b.started; i < len(requests); i++ {
		if err := b.makeRoom(ctx, min(firstBatchReads+b.ended, maxBatchReads)); err != nil {
			return nil, err
		}
		if b.bytes >= limit {
			break
		}
		o := b.next()
		o.TooLarge = errBatchedValue
		s.gate.StartRead(ctx, &o.Operation, &requests[i], limit-responseOverhead, "", o)
	}
	if err := b.finish(ctx); err != nil {
		return nil, err
	}
	full := &coordinatorpb.BatchReadResult{Status: operationStatus(entry.Explain(errBatchFull, ""))}
	resp := &coordinatorpb.BatchReadResponse{Results: make([]*coordinatorpb.BatchReadResult, len(req.Keys))}
	room := limit - len(req.Keys)*sizeInBatch(full)
	for i, key := range req.Keys {
		resp.Results[i] = full
		if i >= b.started {
			continue
		}
		o, result := &b.operations[i], new(coordinatorpb.BatchReadResult)
		if result.Status = operationStatus(o.Failure); result.Status == nil {
			result.Response = readResponse(key, &o.Read)
		}
		if more := sizeInBatch(result) - sizeInBatch(full); more <= room {
			resp.Results[i] = result
			room -= more
		}
		o.Release()
	}
	return resp, nil
}

// sizeInBatch returns how many bytes a result takes in its response.
func sizeInBatch(r *coordinatorpb.BatchReadResult) int {
	return protowire.SizeTag(1) + protowire.SizeBytes(r.SizeVT())
}

func (s *service) checkBatch(tenant, consistency string, items int) error {
	if items == 0 {
		return fmt.Errorf("%w: the batch is empty, want 1 to %d items", coord.ErrInvalidRequest, entry.MaxBatchItems)
	}
	return s.gate.Checker.Batch(tenant, consistency)
}

// batch is the operations of one request. Only the handler of the request uses it.
type batch struct {
	source     entry.Source
	began      time.Time
	group      *entry.Group // nil if each operation is admitted on its own
	operations []batched
	results    chan *batched // those that have ended and were not waited for

	started  int
	inFlight int
	ended    int
	bytes    int // of the values that were found
}

// batched is one operation of a batch.
type batched struct {
	entry.Operation
	batch *batch
}

// newBatch admits the operations as a whole, or starts and rejects all of them. If waiting would not help,
// because the whole exceeds the quota or takes too long at the tenant's rate, each is admitted on its own.
// Each is validated on its own, because it has its own status.
func (s *service) newBatch(ctx context.Context, requests []entry.KeyRequest, readOnly bool) *batch {
	b := &batch{
		source: source{ctx}, began: time.Now(),
		operations: make([]batched, len(requests)), results: make(chan *batched, len(requests)),
	}
	group := s.gate.NewGroup()
	for i := range requests {
		group.Add(&requests[i], readOnly)
	}
	err := group.Admit(ctx, nil, requests[0].Tenant)
	if err == nil {
		b.group = group
	}
	if err == nil || errors.Is(err, limit.ErrTooLong) || errors.Is(err, limit.ErrQuota) {
		return b
	}
	for i := range requests {
		o := b.next()
		switch o.Method = entry.WriteKey; {
		case readOnly:
			o.Method = entry.ReadKey
		case requests[i].Delete:
			o.Method = entry.DeleteKey
		}
		s.gate.Reject(&o.Operation, &requests[i], err, o)
	}
	return b
}

// makeRoom waits until the next operation may start, with fewer than most in flight. It fails like wait.
func (b *batch) makeRoom(ctx context.Context, most int) error {
	if b.group != nil {
		most = min(most, b.group.Width())
	}
	for b.inFlight >= most {
		if err := b.wait(ctx); err != nil {
			return err
		}
	}
	if b.group == nil || !b.group.Due().After(b.began) {
		return nil
	}
	b.began = b.group.Due() // the timeout does not include the time for pacing
	select {
	case <-time.After(time.Until(b.began)):
		return nil
	case <-ctx.Done():
		go b.abandon()
		return ctx.Err()
	}
}

// next returns the next operation to start.
func (b *batch) next() *batched {
	o := &b.operations[b.started]
	o.batch, o.Source, o.Began, o.Group = b, b.source, b.began, b.group
	b.started++
	b.inFlight++
	return o
}

// finish waits until all operations have ended. It fails like wait.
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

// Ended passes an operation on to wait.
func (o *batched) Ended() { o.batch.results <- o }

// wait waits until one more operation has ended. It fails if the client goes away;
// the batch must not be used after that.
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

// abandon releases the operations when all of them have ended.
func (b *batch) abandon() {
	for range b.inFlight {
		<-b.results
	}
	b.release()
	for i := range b.started {
		b.operations[i].Release()
	}
}
