package client

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/internal/codec"
)

// operationWeight is the overhead in bytes that Options.MaxBytes counts for each operation.
const operationWeight = 4 << 10

// call holds the request and the response of one operation. Calls are pooled and reused.
type call struct {
	kind           coordinatorpb.PipelineOperation_Kind
	tenant, key    string
	level          Level
	value          []byte
	idempotencyKey string
	stampMs        int64     // stampMs is the same in all attempts, and 0 for an ordinary idempotency key.
	began          time.Time // began is when the current attempt started.
	due            time.Time
	// wait is how long the coordinator may hold the response back on request, on top of the timeout.
	wait        time.Duration
	full        bool // full is set if the caller wants the response's metadata, such as the clock.
	ttl         time.Duration
	condition   *coordinatorpb.Condition
	keepTTL     bool
	raw         bool
	valueType   string
	expiresAt   int64             // expiresAt is in Unix milliseconds. If expiresAt is 0, ttl applies.
	increment   *IncrementRequest // increment is nil for other kinds of operations.
	unary       request           // A non-nil unary is sent as an RPC, unless the stream carries it as short.
	short       shortRequest      // short is unary in the form of a stream operation, or nil.
	needsRPC    bool              // needsRPC is set once an attempt has ended with errNeedsRPC.
	traceparent string            // traceparent is the caller's W3C trace context, or empty.
	home        uint32            // A home other than 0 selects the connection of the first attempt.
	overflows   bool              // overflows is set for a watch that uses conn.overflow.
	refused     bool              // refused is set once a coordinator has refused the token of an attempt.
	asksTime    bool              // asksTime is set for a read that wants only the time of its response.
	sentOn      *pipeline         // sentOn is the stream of the current attempt, or nil while queued.

	advice  advice
	written WriteResult
	found   ReadResult
	number  int64 // number is the result of an increment.
	err     *Error
	done    chan struct{} // done receives one signal when the attempt has finished.
}

// request is an operation that is not about a single key, and has an RPC of its own.
type request interface {
	send(ctx context.Context, stub coordinatorpb.CoordinatorServiceClient, c *call, options []grpc.CallOption) error
}

// transactional is a request that runs as a transaction. Only an idempotency key makes its retry safe.
type transactional interface {
	// receiptTag returns a hash tag of the request's keys for an automatic idempotency key, or "".
	receiptTag() string
}

// shortRequest is a request that is small enough to travel on the shared stream.
type shortRequest interface {
	// size returns the encoded size of the request, and memory what the coordinator expects it to need, in bytes.
	size() int
	memory() int
	// fill sets the kind and the request in an operation.
	fill(op *coordinatorpb.PipelineOperation)
	// keep takes the response from a successful answer, which refers to the buffer of in. The error may be errNeedsRPC
	// only if the request has had no effect.
	keep(a *coordinatorpb.PipelineAnswer, in *codec.Inbound) *Error
}

func newCall() any { return &call{done: make(chan struct{}, 1)} }

func (c *Client) take(kind coordinatorpb.PipelineOperation_Kind, tenant, key string, level Level) *call {
	call := c.calls.Get().(*call)
	call.kind = kind
	call.tenant = tenant
	call.key = key
	call.level = level
	return call
}

func (c *Client) release(done *call) {
	*done = call{done: done.done}
	c.calls.Put(done)
}

func (c *call) mutates() bool { return c.kind != coordinatorpb.PipelineOperation_KIND_READ }

// check returns an error if the coordinator would certainly reject the operation. Such an operation is not
// sent: a message that is too large for gRPC would end the stream, and leave the operation in doubt.
func (c *call) check() *Error {
	mostKey := coord.MaxKeyBytes
	if len(c.key) > mostKey && strings.IndexByte(c.key, keyname.ReservedByte) >= 0 {
		mostKey = keyname.MaxBytes
	}
	for _, field := range [...]struct {
		name       string
		size, most int
	}{
		{"value", len(c.value), coord.MaxValueBytes},
		{"key", len(c.key), mostKey},
		{"type", len(c.valueType), coord.MaxIDBytes},
		{"tenant", len(c.tenant), coord.MaxTenantBytes},
		{"idempotency key", len(c.idempotencyKey), coord.MaxIDBytes},
		{"version", len(c.condition.GetVersion()), coord.MaxIDBytes},
		{"consistency level", len(c.level), coord.MaxIDBytes},
	} {
		if field.size > field.most {
			return invalid(c.mutates(), fmt.Sprintf("%s is %d bytes, want at most %d",
				field.name, field.size, field.most))
		}
	}
	return nil
}

// retrySafety returns whether the operation can be repeated after it was sent.
func (c *call) retrySafety() retrySafety {
	_, version := c.condition.GetTest().(*coordinatorpb.Condition_Version)
	// A transaction needs an idempotency key even if it compares versions: a retry would fail the
	// comparisons, and the caller would take that failure for the result.
	_, transaction := c.unary.(transactional)
	switch {
	case !c.mutates(), c.unary != nil && !transaction:
		return safeRetry
	case c.idempotencyKey != "":
		return keyedRetry
	case version:
		return riskyRetry
	}
	return unsafeRetry
}

// probe returns a test read that the call's token may make. A grant that covers a range covers its prefix or start.
func (c *call) probe() probe {
	key := c.key
	switch rpc := c.unary.(type) {
	case *queryPage:
		key = rpc.message.Prefix
	case *portion:
		key = rpc.request.Prefix
	case *keysPage:
		key = cmp.Or(rpc.request.Prefix, rpc.request.Start)
	case *commitCall:
		if key == "" && len(rpc.request.Then) > 0 {
			step := rpc.request.Then[0]
			key = cmp.Or(step.Key, step.Range.GetPrefix(), step.Range.GetStart())
		}
	}
	return probe{c.tenant, key}
}

// seconds returns a lifetime in seconds, rounded up.
func seconds(ttl time.Duration) int64 { return int64((ttl + time.Second - 1) / time.Second) }

func (c *call) finish(err *Error) {
	c.err = err
	c.done <- struct{}{}
}

// weight returns the bytes that the operation counts against Options.MaxBytes.
func (c *call) weight() int64 {
	return int64(operationWeight + len(c.key) + len(c.value))
}
