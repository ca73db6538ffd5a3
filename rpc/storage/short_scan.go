package storage

import (
	"bytes"
	"context"
	"fmt"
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
)

func isShort(forClient bool, limit int) bool { return forClient && limit <= shortScanKeys }

// sparesRPC reports whether a scan should do without an RPC of its own.
func (c *Client) sparesRPC(ctx context.Context, forClient bool, limit int) bool {
	observed := c.opts.Observed != nil && c.opts.Observed(ctx)
	return isShort(forClient, limit) && !observed
}

// callScan is the kind of a pseudo call that carries a *shortScan, in the field Caller, through a link.
const callScan = ^coord.CallKind(0)

// shortScan is the coord.Caller of a short scan on the stream.
type shortScan struct {
	call    coord.Call
	places  chan struct{} // places is Client.scanPlaces.
	request []byte
	reply   storagepb.ScanReply
	done    chan struct{}
}

// keep copies the node's reply out of the receive buffer.
func (s *shortScan) keep(reply *storagepb.ScanReply) {
	s.reply.Response = bytes.Clone(reply.GetResponse())
	s.reply.Code = reply.GetCode()
	s.reply.Error = strings.Clone(reply.GetError())
}

// Done frees the scan's place. A caller that leaves earlier does not, because the scan still has a place on the node.
func (s *shortScan) Done(*coord.Call) {
	<-s.places
	close(s.done)
}

// scanOnStream makes a short scan. The node drops the scan at the deadline of ctx, but learns of no cancellation.
func (c *Client) scanOnStream(ctx context.Context, req *storagepb.ScanRequest) (*storagepb.ScanResponse, error) {
	request, err := req.MarshalVT()
	if err != nil {
		return nil, notSent("scan %s: %v", c.opts.name(), err)
	}
	s := &shortScan{places: c.scanPlaces, request: request, done: make(chan struct{})}
	s.call.Kind = callScan
	s.call.Caller = s
	if deadline, ok := ctx.Deadline(); ok {
		// A timeout is sent in whole milliseconds. If the node gave up before ctx ended, its work would not be billed.
		s.call.Deadline = deadline.Add(time.Millisecond)
	}

	select {
	case s.places <- struct{}{}:
	case <-ctx.Done():
		return nil, c.scanError(ctx, ctx.Err())
	}
	c.small.do(&s.call)
	select {
	case <-s.done:
	case <-ctx.Done():
		return nil, c.scanError(ctx, ctx.Err())
	}

	if err := s.call.Err; err != nil {
		return nil, fmt.Errorf("%w: scan %s: %w", coord.ErrReplicaUnavailable, c.opts.name(), err)
	}
	if code := codes.Code(s.reply.Code); code != codes.OK {
		return nil, c.scanError(ctx, status.Error(code, s.reply.Error))
	}
	resp := new(storagepb.ScanResponse)
	if err := resp.UnmarshalVTUnsafe(s.reply.Response); err != nil {
		return nil, malformed("scan %s: %v", c.opts.name(), err)
	}
	if resp.StaleEpoch != 0 {
		return nil, c.staleRing(resp.StaleEpoch)
	}
	return resp, nil
}

// scanError returns the error that the RPC Scan would have, given its status.
func (c *Client) scanError(ctx context.Context, err error) error {
	return unaryError(ctx, "scan "+c.opts.name(), err)
}

// listInProcess gets a short page from Options.Local, without encoding it. A zero claim claims nothing.
func (c *Client) listInProcess(ctx context.Context, req coord.ListRequest, claim coord.Claim) (coord.ScanPage, error) {
	if err := c.Unavailable(); err != nil {
		return coord.ScanPage{}, err
	}
	if req.After != nil {
		req.After = new(*req.After) // The scan may outlast this call.
	}
	node := c.opts.Local
	var page coord.ScanPage
	list := func() (err error) {
		if claim.Valid() {
			page, err = node.opts.Replica.ClaimRange(ctx, req, claim)
		} else {
			page, err = node.opts.Replica.List(ctx, req)
		}
		return err
	}

	// The caller does not read the page itself, because it must be able to leave a disk that hangs.
	done := make(chan error, 1)
	node.startScan(list, func(err error) { done <- err })
	var err error
	select {
	case err = <-done:
	case <-ctx.Done():
		return coord.ScanPage{}, c.scanError(ctx, ctx.Err())
	}

	if epoch := epochOf(err); epoch != 0 {
		return coord.ScanPage{}, c.staleRing(epoch)
	}
	if err != nil {
		return coord.ScanPage{}, c.scanError(ctx, unaryStatus(err))
	}
	return page, nil
}

// startScan runs a short scan on another goroutine, because it may wait for its turn or for the disk. The result goes
// to done. A panic or a shutdown fails the scan as it fails an RPC.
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
	req := new(storagepb.ScanRequest)
	if err := req.UnmarshalVTUnsafe(request); err != nil {
		return status.Errorf(codes.InvalidArgument, "decode the scan: %v", err)
	}
	if !isShort(req.ForClient, int(req.Limit)) {
		return status.Errorf(codes.InvalidArgument, "want a client's scan of at most %d keys", shortScanKeys)
	}

	ctx, cancel := context.WithDeadline(t.exchange.stream.Context(), deadline)
	defer cancel()
	server := t.exchange.server
	resp, err := (&service{server, server.opts.Replica}).Scan(ctx, req)
	if err == nil {
		t.scan.Response, err = resp.MarshalVT()
	}
	return err
}

// endScan queues the reply to a short scan.
func (t *task) endScan(err error) {
	failure := status.Convert(err)
	t.scan.Code = uint32(failure.Code())
	t.scan.Error = failure.Message()
	t.call.Finish(nil)
}
