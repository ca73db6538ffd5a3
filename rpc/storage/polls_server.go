package storage

import (
	"context"
	"errors"
	"io"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

const (
	// maxPolls limits the polls that one stream has open. A coordinator needs one for each watched tenant.
	maxPolls = 1 << 17
	// pollBatchBytes is the size at which a message of the stream is full. A larger page of changes ends early,
	// so that a busy keyspace cannot starve the others.
	pollBatchBytes = 256 << 10
	// maxUnsentBytes limits the changes that wait for a slow stream. Each further page has only one change.
	maxUnsentBytes = 8 << 20
)

// pollServer is the node's end of a stream of polls. Each poll has a goroutine, so none waits for another.
type pollServer struct {
	service *service
	stream  storagepb.StorageService_PollsServer
	open    map[uint64]context.CancelFunc // open has the polls whose results are not sent yet, by id.
	results chan *storagepb.PollResult
	unsent  atomic.Int64 // unsent is the size of the responses that wait to be sent.
	running sync.WaitGroup
}

// Polls serves the waiting calls of Changes from one coordinator.
func (s *service) Polls(stream storagepb.StorageService_PollsServer) (err error) {
	defer panics.Handle(func(fault error) { err = s.server.internalError(fault) })
	p := &pollServer{
		service: s, stream: stream, open: map[uint64]context.CancelFunc{}, results: make(chan *storagepb.PollResult),
	}
	ctx, end := context.WithCancelCause(stream.Context())
	defer p.running.Wait()
	defer end(nil)

	requests := make(chan *storagepb.PollsRequest)
	go p.receivePolls(ctx, requests, end)
	for err == nil {
		select {
		case batch := <-requests:
			err = p.start(ctx, batch)
		case result := <-p.results:
			err = p.send(result)
		case <-s.server.life.Done():
			err = errStopping
		case <-ctx.Done():
			err = context.Cause(ctx)
		}
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}

func (p *pollServer) receivePolls(ctx context.Context, requests chan<- *storagepb.PollsRequest, end func(error)) {
	defer panics.Handle(func(fault error) { end(p.service.server.internalError(fault)) })
	for {
		batch, err := p.stream.Recv()
		if err != nil {
			end(err)
			return
		}
		select {
		case requests <- batch:
		case <-ctx.Done():
			return
		}
	}
}

// start cancels and starts the polls of a message. An error ends the stream.
func (p *pollServer) start(ctx context.Context, batch *storagepb.PollsRequest) error {
	// Clear gives the disk another UUID while the stream stays open.
	if err := p.service.server.checkDisk(ctx); err != nil {
		return err
	}
	for _, id := range batch.Cancelled {
		if cancel := p.open[id]; cancel != nil {
			cancel()
		}
	}

	for _, poll := range batch.Polls {
		if poll.Request == nil || p.open[poll.Id] != nil {
			return status.Errorf(codes.InvalidArgument, "poll %d has no request, or is already open", poll.Id)
		}
		if len(p.open) == maxPolls {
			full := status.Errorf(codes.ResourceExhausted, "%d requests for changes are waiting", maxPolls)
			if err := p.send(pollResult(poll.Id, full)); err != nil {
				return err
			}
			continue
		}
		bounded, cancel := context.WithTimeout(ctx, maxUnaryTime)
		p.open[poll.Id] = cancel
		p.running.Go(func() { p.servePoll(bounded, poll, ctx.Done()) })
	}
	return nil
}

// servePoll waits for changes, and hands the result over unless the stream has ended.
func (p *pollServer) servePoll(ctx context.Context, poll *storagepb.Poll, ended <-chan struct{}) {
	finish := func(result *storagepb.PollResult) {
		select {
		case p.results <- result:
		case <-ended:
		}
	}
	defer panics.Handle(func(fault error) { finish(pollResult(poll.Id, p.service.server.internalError(fault))) })

	r := serve(ctx, p.service.server.opts.Replica, readHeader(poll.Request), readChangesRequest(poll.Request))
	m := pollResult(poll.Id, r.status)
	m.Failure = r.failure
	if r.status == nil {
		m.Response = r.response.(*storagepb.ChangesResponse)
		shortenChanges(m.Response, int(min(pollBatchBytes, maxUnsentBytes-p.unsent.Load())))
		p.unsent.Add(int64(m.Response.SizeVT()))
	}
	finish(m)
}

// send sends a result, in one message with others that are ready.
func (p *pollServer) send(result *storagepb.PollResult) error {
	batch := new(storagepb.PollsResponse)
	for size := 0; result != nil; {
		if cancel := p.open[result.Id]; cancel != nil {
			cancel()
			delete(p.open, result.Id)
		}
		p.unsent.Add(-int64(result.Response.SizeVT()))
		batch.Results = append(batch.Results, result)
		size += result.SizeVT()
		if size >= pollBatchBytes {
			break
		}
		select {
		case result = <-p.results:
		default:
			result = nil
		}
	}
	return p.stream.Send(batch)
}

// pollResult returns a result with a gRPC status, which may be nil.
func pollResult(id uint64, err error) *storagepb.PollResult {
	s := status.Convert(err)
	return &storagepb.PollResult{Id: id, Code: uint32(s.Code()), Error: s.Message()}
}

// shortenChanges ends a page at about the given size, but keeps at least one change.
func shortenChanges(page *storagepb.ChangesResponse, bytes int) {
	for i, change := range page.Changes {
		bytes -= change.SizeVT()
		if i > 0 && bytes < 0 {
			clear(page.Changes[i:])
			page.Changes = page.Changes[:i]
			page.Next = page.Changes[i-1].At
			page.More = true
			return
		}
	}
}
