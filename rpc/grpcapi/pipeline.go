package grpcapi

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/check"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/steps"
	"github.com/pairdb/coordinator/rpc/internal/stream"
	"github.com/pairdb/coordinator/rpc/limit"
)

// noRoom replaces a read's response if too many bytes of unsent responses are queued on the stream.
var noRoom = entry.Explain(fmt.Errorf("%w: too many bytes of unread responses on this stream", coord.ErrOverloaded), "")

// errPipelinedValue fails a read whose value is too large for a response, if the client has not set max_value_bytes.
var errPipelinedValue = tooLarge("max_value_bytes")

// maxPipelineTraces is how many operations of a stream may be in flight with a
// trace for the client, because traces may be large.
const maxPipelineTraces = 64

// pipeline is the serving side of one Pipeline stream. One goroutine receives and starts operations.
// A second goroutine sends the responses, in the order in which the operations end.
type pipeline struct {
	flow      stream.Flow[*pipelined]
	service   *service
	stream    grpc.ServerStream
	caller    *entry.Caller
	responses responses
	tenant    string // tenant belongs to the stream's first operation.
	mixed     bool   // mixed is set once the stream has carried an operation of another tenant.

	// Listings and transactions may use only a part of the stream's capacity.
	listings, transactions share

	// meanValue is the moving average of the value sizes that this stream has read, in bytes.
	// The average is the memory estimate for each read in flight.
	meanValue atomic.Int64
	traces    atomic.Int64  // traces counts the operations in flight that record a trace for the client.
	closed    atomic.Bool   // closed is set once the client has half-closed the stream.
	requestID func() string // requestID returns the request id of the whole stream.
}

// Pipeline serves many requests on one stream.
func (s *service) Pipeline(
	stream grpc.BidiStreamingServer[coordinatorpb.PipelineRequest, coordinatorpb.PipelineResponse],
) error {
	err := newPipeline(s, stream).run()
	if ended := (*rejection)(nil); errors.As(err, &ended) {
		if ended.why.Code != entry.Unavailable { // A shutdown ends every stream, and does not count as a rejection.
			s.gate.Rejections().Add(rejections.GRPC, rejections.Reason(ended.why.Reason))
		}
		return fail(stream.Context(), ended.why)
	}
	return err
}

// rejection is an error that ends a stream. The field why determines the gRPC status.
type rejection struct{ why *entry.Failure }

func (r *rejection) Error() string { return r.why.Message }

func newPipeline(s *service, stream grpc.ServerStream) *pipeline {
	p := &pipeline{service: s, stream: stream, requestID: sync.OnceValue(source{stream.Context()}.ID)}
	p.flow.Init(s.opts.MaxPipelineOperations, s.opts.MaxPipelineBytes)
	p.listings.init(&s.opts, 2)
	p.transactions.init(&s.opts, 4)
	return p
}

// run serves the stream until the client or the server ends the stream. Unless the connection breaks, every
// started operation gets a response. So clients may retry any operation that got no response.
func (p *pipeline) run() (err error) {
	gate := p.service.gate
	defer gate.Traffic.CloseStream()
	if err := gate.Traffic.OpenStream(); err != nil {
		return p.reject(err)
	}
	if p.caller, err = gate.Authenticate(tokenOf(p.stream.Context())); err != nil {
		gate.Rejections().Add(rejections.GRPC, rejections.Reason(entry.Explain(err, "").Reason))
		return p.reject(err)
	}
	offers := metadata.MD{stream.PipelineHeader: {stream.PipelineLists, stream.PipelineTransactions}}
	if err := accept(p.stream, offers); err != nil {
		return err
	}
	age := time.NewTimer(p.service.opts.MaxPipelineAge)
	defer age.Stop()
	received := make(chan error, 2)
	if m := meterOf(p.stream.Context()); m != nil {
		m.OnRejection(func() { received <- p.reject(limit.ErrNoMemory) })
	}
	go func() {
		defer panics.Handle(func(fault error) { received <- p.service.internalError(fault) })
		received <- p.receive()
	}()
	stopped := p.reject(coord.ErrShuttingDown)
	err = p.flow.Serve(p.stream.Context(), stream.Endings{
		Received: received, Stopping: gate.Traffic.Draining(), Stopped: stopped, Expired: age.C,
	}, p.send)
	if (err == nil || err == stopped) && !p.closed.Load() && expects(p.stream.Context()) {
		// An empty message announces the stream's end. A failed send is harmless, as the gRPC status follows.
		_ = p.stream.SendMsg(new(coordinatorpb.PipelineResponse))
	}
	unsent := p.flow.End()
	for _, o := range unsent {
		p.release(o)
	}
	gate.Traffic.Leave(len(unsent))
	return err
}

// reject returns the error that ends the stream because of err.
func (p *pipeline) reject(err error) error { return &rejection{entry.Explain(err, p.requestID())} }

// receive starts operations until the stream ends. receive may outlive run, because gRPC
// reports the end of a broken stream late.
func (p *pipeline) receive() error {
	message := coordinatorpb.PipelineRequestFromVTPool()
	defer message.ReturnToVTPool()
	in := codec.Inbound{Message: message}
	defer in.Free()
	request := codec.Tolerant{Message: &in, Check: checkOf(message)}
	for {
		if err := p.stream.RecvMsg(&request); err != nil {
			if errors.Is(err, io.EOF) {
				p.closed.Store(true)
				return nil
			}
			return err
		}
		if request.Fault != nil {
			return p.reject(fmt.Errorf("%w: %w", entry.ErrMalformed, request.Fault))
		}
		// The stream ends gracefully, so that the client resends these operations on a stream with its newest token.
		if p.caller.NeedsNewToken() {
			return nil
		}
		now := time.Now()
		mean := int(p.meanValue.Load())
		bytes := 0
		for _, op := range message.Operations {
			bytes += expectedBytes(op, mean)
		}
		if !p.flow.Admit(len(message.Operations), bytes) {
			return nil
		}
		rejected := p.service.gate.Traffic.Enter(len(message.Operations))
		last := entry.LastToGather(message.Operations, isPlainWrite)
		for i, op := range message.Operations {
			o := p.service.pipelined.Get().(*pipelined)
			o.pipeline = p
			o.id = op.Id
			o.more = i < last && op.TenantId == message.Operations[last].TenantId
			o.expected = expectedBytes(op, mean)
			o.Caller = p.caller
			o.Source = o
			o.Began = now
			o.start(op, &in, cmp.Or(rejected, checkOperation(op, message)))

			// ResetVT keeps these fields for reuse, and each could keep another message's buffer in memory.
			op.Value = nil
			op.Transaction = nil
		}
		message.ResetVT()
		in.Free()
	}
}

func isPlainWrite(op *coordinatorpb.PipelineOperation) bool {
	writes := op.Kind == coordinatorpb.PipelineOperation_KIND_WRITE ||
		op.Kind == coordinatorpb.PipelineOperation_KIND_DELETE
	return writes && op.Condition == nil
}

// expectedBytes estimates the memory of an operation. A read is assumed to find a value of mean bytes.
func expectedBytes(op *coordinatorpb.PipelineOperation, mean int) int {
	if isListing(op) {
		return expectedPageBytes(op)
	}
	if op.Kind == coordinatorpb.PipelineOperation_KIND_TRANSACT {
		return stream.TransactionMemory(len(op.Transaction))
	}
	if op.Kind != coordinatorpb.PipelineOperation_KIND_READ {
		return stream.OperationBytes + len(op.Value)
	}
	if op.MaxValueBytes != 0 {
		mean = min(mean, int(op.MaxValueBytes))
	}
	return stream.OperationBytes + mean
}

// send sends the responses to operations, and releases the operations.
func (p *pipeline) send(operations []*pipelined) (err error) {
	defer func() {
		for i, o := range operations {
			p.responses.made[i].clear()
			p.release(o)
		}
		p.service.gate.Traffic.Leave(len(operations))
	}()
	defer panics.Handle(func(fault error) { err = p.service.internalError(fault) })
	p.responses.fill(operations)
	p.responses.message.TimeMs = p.service.gate.TimeMs()
	p.addRoutingHints(operations)
	for _, o := range operations {
		// Free the trace's slot before sending, because the client may ask for another trace as soon as it
		// has the response.
		p.endTrace(o)
	}
	return p.stream.SendMsg(&p.responses.message)
}

// endTrace stops counting the operation against the stream's limit on traced operations (maxPipelineTraces).
func (p *pipeline) endTrace(o *pipelined) {
	if o.traced {
		o.traced = false
		p.traces.Add(-1)
	}
}

// release frees an operation whose response was sent, or never will be.
func (p *pipeline) release(o *pipelined) {
	p.endTrace(o)
	o.Release()
	*o = pipelined{}
	p.service.pipelined.Put(o)
}

// pipelined is one operation of a stream.
type pipelined struct {
	entry.Operation
	pipeline *pipeline
	id       uint64 // id is the number that the client gave the operation.
	expected int    // expected is the operation's estimated memory in bytes, which counts against the stream's limit.
	more     bool   // more is as in coord.WriteRequest.
	traced   bool   // traced is set if the operation records a trace for the client.

	// The following fields are for a listing.
	listing *entry.Listing // listing is set while the operation has a place in pipeline.listings.
	page    *coordinatorpb.ListKeysResponse
	matches *coordinatorpb.QueryKeysResponse

	// The following fields are for a transaction.
	program  *steps.Program // program is set while the operation has a place in pipeline.transactions.
	result   []byte         // result is the encoded TransactResponse.
	mayWrite bool
}

// start starts the operation that op describes. If rejected is not nil, the operation fails with it.
func (o *pipelined) start(op *coordinatorpb.PipelineOperation, in *codec.Inbound, rejected error) {
	p := o.pipeline
	gate := o.pipeline.service.gate
	defer panics.Handle(o.abort)
	switch op.Kind {
	case coordinatorpb.PipelineOperation_KIND_LIST, coordinatorpb.PipelineOperation_KIND_QUERY:
		o.startListing(op, rejected)
		return
	case coordinatorpb.PipelineOperation_KIND_TRANSACT:
		o.startTransaction(op, rejected)
		return
	}

	r := copyRequest(op, in)
	r.Trace = o.beginTrace(op)
	r.More = o.more
	switch op.Kind {
	case coordinatorpb.PipelineOperation_KIND_READ:
		o.Method = entry.ReadKey
	case coordinatorpb.PipelineOperation_KIND_WRITE, coordinatorpb.PipelineOperation_KIND_DELETE:
		o.Method = r.WriteMethod()
	case coordinatorpb.PipelineOperation_KIND_INCREMENT:
		o.Method = entry.IncrementKey
	default:
		o.Method = entry.WriteKey
		rejected = check.Invalid("kind is %d, want write, delete, read, increment, list or transact", op.Kind)
	}
	p.noteTenant(r.Tenant)
	switch {
	case rejected != nil:
		gate.Reject(&o.Operation, &r, rejected, o)
	case p.mixed && gate.Limiter().MayWait(r.Tenant):
		// One tenant's limits must not delay the stream's other tenants.
		// The message is reused, so its fields are copied.
		r.Consistency = strings.Clone(r.Consistency)
		r.Type = strings.Clone(r.Type)
		r.Condition.Version = strings.Clone(r.Condition.Version)
		go o.enter(&coordinatorpb.PipelineOperation{
			Traceparent: strings.Clone(op.Traceparent), MaxValueBytes: op.MaxValueBytes,
			Delta: op.Delta, Min: op.Min, Max: op.Max, Initial: op.Initial,
		}, new(r))
	default:
		o.enter(op, &r)
	}
}

// beginTrace returns an empty trace if the client asks for one and the stream has room for it, and otherwise nil.
func (o *pipelined) beginTrace(op *coordinatorpb.PipelineOperation) *coord.Trace {
	if !op.Trace {
		return nil
	}
	inFlight := o.pipeline.traces.Add(1)
	if inFlight > maxPipelineTraces {
		o.pipeline.traces.Add(-1)
		return nil
	}
	o.traced = true
	return new(coord.Trace)
}

// noteTenant records that the stream has carried an operation of a tenant.
func (p *pipeline) noteTenant(id string) {
	p.tenant = cmp.Or(p.tenant, id)
	p.mixed = p.mixed || id != p.tenant
}

// abort fails an operation that has panicked before the gate got it. The gate itself never panics.
func (o *pipelined) abort(fault error) {
	o.Method = cmp.Or(o.Method, entry.WriteKey)
	o.pipeline.service.gate.Reject(&o.Operation, new(entry.KeyRequest), fault, o)
}

// enter passes the operation to the gate. op supplies the fields that r lacks.
func (o *pipelined) enter(op *coordinatorpb.PipelineOperation, r *entry.KeyRequest) {
	defer panics.Handle(o.abort)
	a := entry.Arguments{MaxValue: int(op.MaxValueBytes), Traceparent: op.Traceparent}
	if o.Method == entry.ReadKey && a.MaxValue == 0 {
		a.MaxValue = defaultResponse - responseOverhead
		o.TooLarge = errPipelinedValue
	}
	if o.Method == entry.IncrementKey {
		a.Increment = &entry.Increment{Delta: op.Delta, Min: op.Min, Max: op.Max, Initial: op.Initial}
	}
	o.pipeline.service.gate.Start(o.pipeline.stream.Context(), &o.Operation, r, a, o)
}

// enterWithoutKey is enter for a listing or a transaction, which go on after the message has been reused.
func (o *pipelined) enterWithoutKey(op *coordinatorpb.PipelineOperation, a entry.Arguments) {
	a.Traceparent = strings.Clone(op.Traceparent)
	r := entry.KeyRequest{Timeout: time.Duration(op.TimeoutMs) * time.Millisecond}
	o.pipeline.service.gate.Start(o.pipeline.stream.Context(), &o.Operation, &r, a, o)
}

// checkOperation rejects a pipelined operation with a field that would be ignored. Such a field belongs to
// another kind of operation, or is unknown. Reads and listings may have unknown fields.
func checkOperation(op *coordinatorpb.PipelineOperation, within *coordinatorpb.PipelineRequest) error {
	read := op.Kind == coordinatorpb.PipelineOperation_KIND_READ
	list := isListing(op)
	transact := op.Kind == coordinatorpb.PipelineOperation_KIND_TRANSACT
	misplaced := ""
	switch {
	case !transact && len(op.Transaction) > 0:
		misplaced = "transaction"
	case transact && (op.Key != "" || op.Consistency != "" || op.Raw || op.MaxValueBytes != 0):
		misplaced = "key, consistency, raw or max_value_bytes"
	case !isQuery(op) && op.Query != nil:
		misplaced = "query"
	case op.Kind != coordinatorpb.PipelineOperation_KIND_LIST && op.List != nil:
		misplaced = "list"
	case list && (op.Key != "" || op.Consistency != "" || op.Raw || op.Trace || op.MaxValueBytes != 0):
		misplaced = "key, consistency, raw, trace or max_value_bytes"
	case op.Kind != coordinatorpb.PipelineOperation_KIND_INCREMENT &&
		(op.Delta != 0 || op.Min != nil || op.Max != nil || op.Initial != 0):
		misplaced = "delta, min, max or initial"
	case op.Kind != coordinatorpb.PipelineOperation_KIND_WRITE && len(op.Value) > 0:
		misplaced = "value"
	case op.Kind != coordinatorpb.PipelineOperation_KIND_WRITE && op.Type != "":
		misplaced = "type"
	case (read || list || transact) && (op.Condition != nil || entry.ExpiryOf(op) != entry.Expiry{}):
		misplaced = "condition, keep_ttl, ttl_seconds or expires_at_ms"
	case read, list:
		return nil
	}
	if misplaced != "" {
		return check.Invalid("%s is set, which %s does not have", misplaced, op.Kind)
	}
	// This is the hot path, so look for unknown fields in just three messages,
	// instead of at any depth as checkKnown does.
	err := checkOwnFields(op.ProtoReflect())
	if err == nil && op.Condition != nil {
		err = checkOwnFields(op.Condition.ProtoReflect())
	}
	if err == nil {
		err = checkOwnFields(within.ProtoReflect())
	}
	return err
}

// copyRequest copies the parts of op that outlive the received message, in one allocation if possible.
// A large value is not copied, and keeps the message's buffer alive instead.
func copyRequest(op *coordinatorpb.PipelineOperation, in *codec.Inbound) entry.KeyRequest {
	r := entry.KeyRequest{
		// These fields may share the received message's memory,
		// because they are not used once the operation has started.
		Consistency: op.Consistency,
		Condition:   entry.ConditionOf(op.Condition),
		Type:        op.Type,
		Raw:         op.Raw,
		Stamp:       coord.Stamp(op.StampMs),
		Expiry:      entry.ExpiryOf(op),
		Timeout:     time.Duration(op.TimeoutMs) * time.Millisecond,
		Delete:      op.Kind == coordinatorpb.PipelineOperation_KIND_DELETE,
	}
	idempotencyKey := op.IdempotencyKey
	value := op.Value
	if op.Kind == coordinatorpb.PipelineOperation_KIND_READ {
		idempotencyKey = ""
	}
	switch {
	case op.Kind != coordinatorpb.PipelineOperation_KIND_WRITE:
		value = nil
	case len(value) > stream.AliasBytes:
		in.Detach()
		r.Value = value[:len(value):len(value)]
		value = nil
	case len(value) > detachAbove:
		r.Value = append(make([]byte, 0, len(value)), value...)
		value = nil
	}
	names := len(op.TenantId) + len(op.Key) + len(idempotencyKey)
	all := make([]byte, 0, names+len(value))
	all = append(append(append(append(all, op.TenantId...), op.Key...), idempotencyKey...), value...)
	if r.Value == nil {
		r.Value = all[names:len(all):len(all)]
	}
	// The string may share the buffer, because nobody modifies the copied names or the value.
	text := unsafe.String(unsafe.SliceData(all), names)
	r.Tenant = text[:len(op.TenantId)]
	text = text[len(op.TenantId):]
	r.Key = text[:len(op.Key)]
	r.IdempotencyKey = text[len(op.Key):]
	return r
}

// ID returns the stream's request id, a slash, and the operation's number.
func (o *pipelined) ID() string { return o.pipeline.requestID() + "/" + strconv.FormatUint(o.id, 10) }

// Peer returns the address of the client.
func (o *pipelined) Peer() string { return source{o.pipeline.stream.Context()}.Peer() }

// Ended queues the finished operation's response for sending on the stream.
func (o *pipelined) Ended() {
	p := o.pipeline
	found := len(o.Read.Value)
	if o.Failure != nil && o.Failure.Current != nil {
		found = len(o.Failure.Current.Value)
	}
	if o.listing != nil {
		o.endListing()
		found = o.page.SizeVT() + o.matches.SizeVT()
	}
	if o.program != nil {
		o.endTransaction()
		found += len(o.result)
	}
	if o.Method == entry.ReadKey && o.Failure == nil {
		// Concurrent reads may overwrite each other's update of the average, which does not matter for an estimate.
		mean := p.meanValue.Load()
		p.meanValue.Store(mean + (int64(found)-mean)/8)
	}
	reject := (*pipelined).reject
	if o.mayWrite {
		reject = nil // After an overload error, the client would run the transaction again.
	}
	if !p.flow.Finish(o, o.expected, stream.OperationBytes+found, reject) {
		p.release(o)
		p.service.gate.Traffic.Leave(1)
	}
}

// reject replaces the response by an overload error, because too many response bytes are queued.
func (o *pipelined) reject() {
	o.Read = coord.ReadResult{}
	o.page = nil
	o.matches = nil
	o.result = nil
	o.Failure = noRoom
}

// responses is a reusable stream message that carries one batch of responses.
type responses struct {
	message coordinatorpb.PipelineResponse
	made    []*response
	filled  []*coordinatorpb.PipelineAnswer
}

// response is one operation's answer, with inline buffers for the clock and the version.
type response struct {
	coordinatorpb.PipelineAnswer
	clock   clock
	version version
}

func (m *responses) fill(operations []*pipelined) {
	for len(m.made) < len(operations) {
		a := new(response)
		m.made = append(m.made, a)
		m.filled = append(m.filled, &a.PipelineAnswer)
	}
	for i, o := range operations {
		m.made[i].fill(o)
	}
	m.message.Answers = m.filled[:len(operations)]
}

func (a *response) fill(o *pipelined) {
	a.PipelineAnswer = coordinatorpb.PipelineAnswer{Id: o.id, Follow: o.Follow, Status: operationStatus(o.Failure)}
	if o.traced && o.Trace != nil {
		a.Trace = limitTrace(TraceMessage(o.Trace))
	}
	switch {
	case o.Failure != nil:
	case o.Method == entry.Transact:
		a.Transaction = o.result
	case o.Method == entry.ListKeys || o.Method == entry.QueryKeys:
		a.Matches = o.matches
		a.Page = o.page
		a.ValueOmitted = o.Omitted
	case o.Method == entry.ReadKey:
		a.Value = o.Read.Value
		a.Type = entry.TypeName(o.Read.Type)
		a.ValueOmitted = o.Omitted
		a.VectorClock = a.clock.set(o.Read.Clock)
		a.UpdatedAt = o.Read.UpdatedAt.UnixMilli()
		a.Version = a.version.set(o.Read.Change)
		a.ExpiresAtMs = entry.Milliseconds(o.Read.Expires)
	default:
		a.VectorClock = a.clock.set(o.Write.Clock)
		a.ReplicaCount = int32(o.Write.Replicas)
		a.Consistency = o.Write.Level.String()
		a.IsDuplicate = o.Write.Duplicate
		a.Version = a.version.set(o.Write.Change)
		if o.Method == entry.IncrementKey {
			a.Value = strconv.AppendInt(nil, o.Number, 10)
		}
	}
}

// clear drops the parts of the response that may be large, which the reused buffer would otherwise keep in memory.
func (a *response) clear() {
	a.Value = nil
	a.Page = nil
	a.Transaction = nil
	a.Status = nil
	a.Trace = nil
}

// Protocol implements entry.Source.
func (*pipelined) Protocol() rejections.Protocol { return rejections.GRPC }
