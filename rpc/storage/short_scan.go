package storage

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// A short scan is a small page for a client. An RPC of its own would cost more than reading its keys. So it shares the
// messages of reads and writes, or goes straight to a node in this process.
//
// The invariant: no read waits for a scan. The goroutines of a stream only copy a scan's encoded messages, and scans
// take at most half of a stream's places.
const (
	// shortScanKeys is the highest limit of a short scan. Its page can be larger than a large value: with a value of
	// coord.ShortValueBytes for each key, it has 512 KiB of values.
	shortScanKeys = stream.PageKeys
	// maxShortScans limits the short scans on one stream. Further ones wait in the coordinator. A node lets far fewer
	// scans of one tenant wait, so one tenant cannot take all places.
	maxShortScans = defaultMaxOperations / 2
	// shortTail is the longest coord.ReportRequest.Tail of a short scan.
	shortTail = 250 * time.Millisecond
)

func isShort(req coord.NodeRequest) bool {
	switch req := req.(type) {
	case coord.ListRequest:
		return req.ForClient && max(req.Limit, len(req.Keys)) <= shortScanKeys
	case coord.CheckRequest:
		return len(req.Keys) <= shortScanKeys
	case coord.ClaimRangeRequest:
		return req.ForClient && req.Limit <= shortScanKeys
	case coord.IndexRequest:
		return req.ForClient && req.Limit <= shortScanKeys
	case coord.ReportRequest:
		isLong := func(rows coord.Rows) bool { return len(rows.Keys) > shortScanKeys }
		return req.Tail <= shortTail && !slices.ContainsFunc(req.Ranges, isLong) && isShortWalk(req.Walk)
	case coord.WalkRequest:
		return len(req.Rows.Keys) <= shortScanKeys && isShortWalk(&req.Walk)
	case coord.DoubtRequest:
		return len(req.Versions) <= shortScanKeys
	case coord.EndClaimsRequest, coord.EndWalkRequest:
		return true
	}
	return false
}

// isShortWalk reports whether a walk, which may be nil, is worth no RPC.
func isShortWalk(w *coord.Walk) bool {
	if w == nil {
		return true
	}
	return w.Budget.Names <= coord.ShortWalkNames && max(w.Budget.Bytes, w.ValueBytes) <= coord.ShortWalkBytes
}

// isOfReading reports whether a request belongs to a reading. Its response shares no memory with the node.
func isOfReading(req coord.NodeRequest) bool {
	switch req.(type) {
	case coord.ReportRequest, coord.WalkRequest, coord.DoubtRequest:
		return true
	}
	return false
}

// sparesRPC reports whether a scan should do without an RPC of its own.
func (c *Client) sparesRPC(ctx context.Context, req coord.NodeRequest) bool {
	observed := c.opts.Observed != nil && c.opts.Observed(ctx)
	return (isShort(req) || (isOfReading(req) && c.InProcess())) && !observed
}

// callScan is the kind of a pseudo call that carries a *shortScan, in the field Caller, through a link.
const callScan = ^coord.CallKind(0)

// shortScan is the coord.Caller of a short scan on the stream.
type shortScan struct {
	call    coord.Call
	places  chan struct{} // places is Client.scanPlaces.
	request []byte
	reply   storagepb.ScanReply
	failure error
	done    chan struct{}
}

// keep copies the node's reply out of the receive buffer.
func (s *shortScan) keep(reply *storagepb.ScanReply) {
	s.reply.Response = bytes.Clone(reply.GetResponse())
	s.reply.Code = reply.GetCode()
	s.reply.Error = strings.Clone(reply.GetError())
	if failure := reply.GetFailure(); failure != nil {
		s.failure = readFailure(failure)
	}
}

// Done frees the scan's place. A caller that leaves earlier does not, because the scan still has a place on the node.
func (s *shortScan) Done(*coord.Call) {
	<-s.places
	close(s.done)
}

// scanOnStream makes a short scan. The node drops the scan at the deadline of ctx, but learns of no cancellation.
func (c *Client) scanOnStream(ctx context.Context, e *encoding, h coord.Header, req coord.NodeRequest) (any, error) {
	s := &shortScan{places: c.scanPlaces, request: marshal(e.encodeRequest(h, req)), done: make(chan struct{})}
	s.call.Kind = callScan
	s.call.Caller = s
	if deadline, ok := ctx.Deadline(); ok {
		// A timeout is sent in whole milliseconds. If the node gave up before ctx ended, its work would not be billed.
		s.call.Deadline = deadline.Add(time.Millisecond)
	}

	select {
	case s.places <- struct{}{}:
	case <-ctx.Done():
		return nil, inDoubt("%v", ctx.Err())
	}
	c.small.do(&s.call)
	select {
	case <-s.done:
	case <-ctx.Done():
		return nil, inDoubt("%v", ctx.Err())
	}

	switch {
	case s.call.Err != nil:
		return nil, fmt.Errorf("%w: %w", coord.ErrReplicaUnavailable, s.call.Err)
	case s.failure != nil:
		return nil, s.failure
	}
	return e.read(req, e.unpack(&s.reply))
}

// scanInProcess gets a short page from Options.Local, without encoding it.
func (c *Client) scanInProcess(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	if err := c.Unavailable(); err != nil {
		return nil, err
	}
	node := c.opts.Local
	var resp any
	scan := func() (err error) {
		resp, err = node.opts.Replica.Ask(ctx, h, req)
		return err
	}

	// The caller does not read the page itself, because it must be able to leave a disk that hangs.
	done := make(chan error, 1)
	node.startScan(scan, func(err error) { done <- err })
	select {
	case err := <-done:
		if err != nil {
			return nil, readFailure(failureMessage(err)) // An error is the same wherever the node runs.
		}
		return resp, nil
	case <-ctx.Done():
		return nil, inDoubt("%v", ctx.Err())
	}
}

// startScan runs a short scan on another goroutine, because it may wait for a scan slot or for the disk. The result
// goes to done. A panic or a shutdown fails the scan as it fails an RPC.
func (s *Server) startScan(scan func() error, done func(error)) {
	s.workers.Go(func() {
		var err error
		defer func() { done(err) }()
		defer panics.Handle(func(fault error) { err = s.internalError(fault) })

		s.serving.RLock()
		defer s.serving.RUnlock()
		if s.isStopping() {
			err = errStopping
			return
		}
		err = scan()
	})
}

// startScan serves a short scan that has arrived on a stream.
func (t *task) startScan(op *storagepb.Operation, now time.Time) {
	request := bytes.Clone(op.Scan)
	deadline := now.Add(min(time.Duration(op.TimeoutMs)*time.Millisecond, maxCallTime))
	t.scan = new(storagepb.ScanReply)
	t.exchange.server.startScan(func() error { return t.readPage(request, deadline) }, t.endScan)
}

// readPage puts the page for an encoded request into the reply. The error is a gRPC status.
func (t *task) readPage(request []byte, deadline time.Time) error {
	m := new(storagepb.ScanRequest)
	if err := m.UnmarshalVTUnsafe(request); err != nil {
		return status.Errorf(codes.InvalidArgument, "decode the scan: %v", err)
	}
	req := readScanRequest(m)
	if !isShort(req) {
		return status.Errorf(codes.InvalidArgument, "want a client's scan of at most %d keys", shortScanKeys)
	}

	ctx, cancel := context.WithDeadline(t.exchange.stream.Context(), deadline)
	defer cancel()
	serve(ctx, t.exchange.server.opts.Replica, readHeader(m), req).pack(t.scan)
	return nil
}

// endScan queues the reply to a short scan.
func (t *task) endScan(err error) {
	if err != nil {
		result{status: err}.pack(t.scan)
	}
	t.call.Finish(nil)
}
