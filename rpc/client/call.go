package client

import (
	"context"
	"fmt"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// operationWeight is the memory in bytes that an operation is counted with in addition
// to its key and value.
const operationWeight = 4 << 10

// call is an operation: its request and, when done holds a token, its response.
// Calls are reused.
type call struct {
	kind           coordinatorpb.PipelineOperation_Kind
	tenant, key    string
	level          Level
	value          []byte
	idempotencyKey string
	began          time.Time // of the current attempt
	due            time.Time
	full           bool // the caller also wants the clock and what else comes with the response
	ttl            time.Duration
	condition      *coordinatorpb.Condition
	keepTTL        bool
	raw            bool
	valueType      string
	expiresAt      int64             // Unix milliseconds; 0: see ttl
	increment      *IncrementRequest // nil for other kinds of operations
	unary          request           // sent instead of all this if it is not nil
	traceparent    string            // W3C trace context of the caller; may be empty
	sentOn         *pipeline         // of the current attempt; nil while the call is queued

	written WriteResult
	found   ReadResult
	number  int64 // after an increment
	err     *Error
	done    chan struct{} // capacity 1
}

// request is an RPC that streams do not carry.
type request interface {
	send(ctx context.Context, stub coordinatorpb.CoordinatorServiceClient, c *call, options []grpc.CallOption) error
}

func newCall() any { return &call{done: make(chan struct{}, 1)} }

func (c *Client) take(kind coordinatorpb.PipelineOperation_Kind, tenant, key string, level Level) *call {
	call := c.calls.Get().(*call)
	call.kind, call.tenant, call.key, call.level = kind, tenant, key, level
	return call
}

func (c *Client) release(done *call) {
	*done = call{done: done.done}
	c.calls.Put(done)
}

func (c *call) mutates() bool { return c.kind != coordinatorpb.PipelineOperation_KIND_READ }

// check returns an error if the coordinator would certainly reject the operation.
// Such an operation is not sent: a message that is too large for
// gRPC would end the stream, and leave the operation in doubt.
func (c *call) check() *Error {
	if c.ttl < 0 { // it might be rounded up to 0, which means never
		return invalid(true, fmt.Sprintf("TTL is %v, want at least 0", c.ttl))
	}
	mostKey := coord.MaxKeyBytes
	if len(c.key) > mostKey && strings.IndexByte(c.key, keyname.MarkByte) >= 0 {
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
			return invalid(c.mutates(), fmt.Sprintf("%s is %d bytes, want at most %d", field.name, field.size, field.most))
		}
	}
	return nil
}

// repeatable reports whether the operation takes effect at most once, however often it
// is sent.
func (c *call) repeatable() bool {
	_, version := c.condition.GetTest().(*coordinatorpb.Condition_Version)
	// Even with versions, a repeated transaction would not match, and that would pass for the response.
	_, transaction := c.unary.(*commitCall)
	return c.idempotencyKey != "" || version || c.unary != nil && !transaction
}

// movable reports whether the operation can be repeated elsewhere after it was sent.
func (c *call) movable() bool { return !c.mutates() || c.repeatable() }

func (c *call) probe() probe { return probe{c.tenant, c.key} }

// seconds returns a lifetime in seconds, rounded up.
func seconds(ttl time.Duration) int64 { return int64((ttl + time.Second - 1) / time.Second) }

func (c *call) finish(err *Error) {
	c.err = err
	c.done <- struct{}{}
}

// weight is how many bytes the operation counts for while it is in flight.
func (c *call) weight() int64 {
	return int64(operationWeight + len(c.key) + len(c.value))
}
