package storage

import (
	"context"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// Wire encodes calls on keys as Client and Server do, but has no connections. It serves a simulated network, which
// carries each message by itself. The zero value is ready for concurrent use.
type Wire struct {
	mu      sync.Mutex
	batch   batch
	replies replies
	shared  stream.Strings
}

// EncodedRequest is a request on its way to a node. It shares no memory with the caller.
type EncodedRequest struct {
	encoding *encoding
	message  []byte
}

// EncodeRequest is the counterpart of Wire for requests. It fails if the request is malformed.
func EncodeRequest(h coord.Header, req coord.NodeRequest) (EncodedRequest, error) {
	e, err := encodingOf(req)
	if err != nil {
		return EncodedRequest{}, err
	}
	return EncodedRequest{e, marshal(e.encodeRequest(h, req))}, nil
}

// Serve passes the request to a node, and returns the encoded result.
func (r EncodedRequest) Serve(ctx context.Context, node coord.Asker) []byte {
	var reply storagepb.ScanReply
	m := r.encoding.newRequest()
	if err := m.UnmarshalVTUnsafe(r.message); err != nil {
		result{status: err}.pack(&reply)
	} else {
		serve(ctx, node, readHeader(m), r.encoding.decodeRequest(m)).pack(&reply)
	}
	return marshal(&reply)
}

// Read decodes the result of Serve. req is the request that was encoded.
func (r EncodedRequest) Read(req coord.NodeRequest, encoded []byte) (any, error) {
	var reply storagepb.ScanReply
	if err := reply.UnmarshalVTUnsafe(encoded); err != nil {
		return nil, malformed("%v", err)
	}
	return r.encoding.read(req, r.encoding.unpack(&reply))
}

// EncodeCall returns the operation for a call on keys. It fails if the call's deadline has passed.
func (w *Wire) EncodeCall(call *coord.Call) ([]byte, error) {
	left := timeLeft(call)
	if left <= 0 {
		return nil, errTooLate
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.batch.clear()
	w.batch.add(0, call, left, true)
	return marshal(w.batch.message.Operations[0]), nil
}

// ServeCall starts an encoded operation on a node. The encoded reply goes to respond, which must not block.
func (w *Wire) ServeCall(node coord.KeyServer, operation []byte, respond func(reply []byte)) {
	t := &wireTask{wire: w, respond: respond}
	t.call.Caller = t
	var op storagepb.Operation
	err := op.UnmarshalVTUnsafe(operation)
	if err == nil {
		w.mu.Lock()
		_, err = t.read(&op, &w.shared, time.Now())
		w.mu.Unlock()
	}
	if err != nil {
		t.call.Finish(err)
		return
	}
	node.Do(&t.call)
}

// wireTask is the coord.Caller of ServeCall.
type wireTask struct {
	task
	wire    *Wire
	respond func([]byte)
}

// Done implements coord.Caller.
func (t *wireTask) Done(call *coord.Call) {
	t.err = call.Err
	t.holdsSent = holdsSent(call)

	w := t.wire
	w.mu.Lock()
	w.replies.fill([]*task{&t.task})
	reply := marshal(w.replies.message.Replies[0])
	w.replies.clear()
	w.mu.Unlock()
	t.respond(reply)
}

// ReadReply puts an encoded reply into its call, and returns the call's error.
func (w *Wire) ReadReply(call *coord.Call, encoded []byte) error {
	var reply storagepb.Reply
	if err := reply.UnmarshalVTUnsafe(encoded); err != nil {
		return malformed("%v", err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	_, err := readReply(call, &reply, &w.shared)
	return err
}
