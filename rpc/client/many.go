package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// manyAtOnce is how many operations of PutMany or DeleteMany are in flight.
const manyAtOnce = 256

// GetMany reads keys as they were at one moment. It fails with ErrInvalidRequest beyond 100,000 keys, 10 MiB of names,
// 32 MiB of names and values, or what the tenant's rates permit in one request. At another level than Quorum, each key
// is read on its own, and only the first two limits apply. The result does not contain absent keys. If some reads
// fail, the error is a *ManyError, and the result contains the values that were read.
func (c *Client) GetMany(ctx context.Context, keys []string) (map[string][]byte, error) {
	read := &batchRead{values: make(map[string][]byte, len(keys)), failed: map[string]error{}}
	for _, key := range slices.Compact(slices.Sorted(slices.Values(keys))) {
		if utf8.ValidString(key) {
			read.pending = append(read.pending, key)
		} else {
			read.failed[key] = invalid(false, "the key is not valid UTF-8")
		}
	}

	if err := checkNames(read.pending); err != nil {
		return nil, err
	}

	job := bulkJob{opts: &c.opts, began: time.Now()}
	ctx = context.WithValue(ctx, inBulkJob{}, true)
	for len(read.pending) > 0 {
		err := job.run(ctx, "", func(ctx context.Context, _ string) error { return asError(read.next(ctx, c)) })
		for err != nil && len(read.pending) > 0 {
			read.failed[read.pending[0]] = err
			read.pending = read.pending[1:]
		}
	}
	if len(read.failed) > 0 {
		return read.values, &ManyError{Failed: read.failed}
	}
	return read.values, nil
}

// checkNames refuses keys that one request cannot hold. The coordinator's refusal of that would look like an overload.
func checkNames(keys []string) error {
	bytes := 0
	for _, key := range keys {
		bytes += len(key)
	}
	if len(keys) > coord.MaxReadKeys || bytes > coord.MaxValueBytes {
		return invalid(false, fmt.Sprintf("there are %d keys with %d bytes, want at most %d with %d bytes",
			len(keys), bytes, coord.MaxReadKeys, coord.MaxValueBytes))
	}
	return nil
}

// batchRead is the state of one call of GetMany, and the request for its pending keys.
type batchRead struct {
	pending []string
	values  map[string][]byte
	failed  map[string]error
}

// next reads at least one pending key.
func (b *batchRead) next(ctx context.Context, c *Client) *Error {
	call := c.take(coordinatorpb.PipelineOperation_KIND_READ, c.opts.Tenant, "", c.opts.Level)
	defer c.release(call)
	call.unary = b
	return c.do(ctx, call)
}

// send leaves the keys pending that have failed for the moment. It fails if that is so for all. A whole read at
// quorum has no such keys, because the coordinator fails the request instead.
func (b *batchRead) send(
	ctx context.Context, stub coordinatorpb.CoordinatorServiceClient, c *call, options []grpc.CallOption,
) error {
	n := len(b.pending)
	response, err := stub.BatchRead(ctx, &coordinatorpb.BatchReadRequest{
		TenantId: c.tenant, Keys: b.pending, Consistency: string(c.level), MaxResponseBytes: maxMessage, Whole: true,
	}, options...)
	if err != nil {
		return err
	}

	var again []string
	var temporary *Error
	for i, result := range response.Results[:min(len(response.Results), n)] {
		key := b.pending[i]
		if result.Status == nil {
			b.values[key] = append([]byte{}, result.Response.GetValue()...)
			continue
		}
		switch failure := operationError(result.Status); {
		case failure.temporary():
			again = append(again, key)
			temporary = failure
		case !failure.Is(ErrKeyNotFound):
			b.failed[key] = failure
		}
	}
	if len(again) == n {
		return temporary
	}
	b.pending = append(again, b.pending[min(len(response.Results), n):]...)
	return nil
}

// PutMany writes many values at once. PutMany is not a transaction: if some writes fail, the
// remaining writes take effect, and the error is a *ManyError.
func (c *Client) PutMany(ctx context.Context, values map[string][]byte) error {
	put := func(ctx context.Context, key string) error { return c.Put(ctx, key, values[key]) }
	return c.writeMany(ctx, slices.Collect(maps.Keys(values)), put)
}

// DeleteMany deletes many keys at once. Like PutMany, DeleteMany is not a transaction.
func (c *Client) DeleteMany(ctx context.Context, keys []string) error {
	keys = slices.Compact(slices.Sorted(slices.Values(keys)))
	return c.writeMany(ctx, keys, c.Delete)
}

// writeMany is like many, for changes of distinct keys. The error says how many have succeeded.
func (c *Client) writeMany(ctx context.Context, keys []string, write keyOperation) error {
	err := c.many(ctx, keys, write)
	if failed, ok := errors.AsType[*ManyError](err); ok {
		failed.written = len(keys) - len(failed.Failed)
	}
	return err
}

// ManyError is the error of several operations. errors.Is examines each. errors.As finds an
// *Error whose Outcome covers the whole call: NotApplied only if no key has changed or will.
type ManyError struct {
	Failed  map[string]error // Failed maps each failed key to the error.
	written int
}

// As implements errors.As for a target of type **Error.
func (e *ManyError) As(target any) bool {
	found, ok := target.(**Error)
	if !ok {
		return false
	}
	var whole *Error
	doubt := e.written > 0
	for _, err := range e.Unwrap() {
		if one, ok := errors.AsType[*Error](err); ok {
			doubt = doubt || one.Outcome == InDoubt
			if whole == nil {
				whole = new(*one)
			}
		}
	}
	if whole == nil {
		return false
	}
	*found = whole
	if doubt {
		whole.Outcome = InDoubt
	}
	return true
}

// Error describes one of the errors.
func (e *ManyError) Error() string {
	first := slices.Min(slices.Collect(maps.Keys(e.Failed)))
	counts := fmt.Sprintf("%d operations failed", len(e.Failed))
	if e.written > 0 {
		counts += fmt.Sprintf(", and %d keys were written", e.written)
	}
	return fmt.Sprintf("%s; key %q: %v", counts, first, e.Failed[first])
}

// Unwrap returns all errors, ordered by key.
func (e *ManyError) Unwrap() []error {
	var all []error
	for _, key := range slices.Sorted(maps.Keys(e.Failed)) {
		all = append(all, e.Failed[key])
	}
	return all
}

// keyOperation is what a bulk job does with each key.
type keyOperation func(ctx context.Context, key string) error

// bulkJob runs the operations of one call of Client.many at the tenant's rate. It is safe for concurrent use.
type bulkJob struct {
	opts        *Options
	began       time.Time
	lastSuccess atomic.Int64 // lastSuccess is a time.Duration since began.
}

// inBulkJob is the key that marks the context of a bulkJob's operation.
type inBulkJob struct{}

// leftToBulkJob reports whether a bulkJob decides about the next attempt, instead of Client.do.
func leftToBulkJob(ctx context.Context, e *Error) bool {
	return e.Is(ErrRateLimited) && e.Outcome != InDoubt && ctx.Value(inBulkJob{}) != nil
}

// run repeats an operation that the tenant's rate rejects, for as long as the job makes progress.
func (j *bulkJob) run(ctx context.Context, key string, do keyOperation) error {
	patience := max(j.opts.Timeout, 3*bulkRetryInterval)
	for attempts := 0; ; {
		err := do(ctx, key)
		if err == nil {
			j.lastSuccess.Store(int64(time.Since(j.began)))
			return nil
		}
		failed, ok := errors.AsType[*Error](err)
		if !ok || !leftToBulkJob(ctx, failed) {
			return err
		}

		attempts += failed.Attempts
		failed.Attempts = attempts
		pause := untilBulkRetry(failed)
		stalled := time.Since(j.began)+pause-time.Duration(j.lastSuccess.Load()) > patience
		exhausted := j.opts.MaxAttempts > 0 && attempts >= j.opts.MaxAttempts
		if stalled || exhausted || !backoff.Sleep(ctx, pause) {
			return err
		}
	}
}

// many calls do for all keys, and returns a *ManyError if some of the calls failed.
func (c *Client) many(ctx context.Context, keys []string, do keyOperation) error {
	ctx = context.WithValue(ctx, inBulkJob{}, true)
	job := bulkJob{opts: &c.opts, began: time.Now()}
	work := make(chan string)
	var workers sync.WaitGroup
	var mu sync.Mutex
	failed := map[string]error{}
	for range min(len(keys), manyAtOnce) {
		workers.Go(func() {
			for key := range work {
				if err := job.run(ctx, key, do); err != nil {
					mu.Lock()
					failed[key] = err
					mu.Unlock()
				}
			}
		})
	}
	for _, key := range keys {
		work <- key
	}
	close(work)
	workers.Wait()
	if len(failed) > 0 {
		return &ManyError{Failed: failed}
	}
	return nil
}
