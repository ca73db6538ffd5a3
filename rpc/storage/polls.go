package storage

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"io"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
)

// poller sends the long polls for the changes of all keyspaces over one stream to the node. The first poll opens the
// stream. If the stream breaks, its polls fail, and the next poll opens another.
type poller struct {
	client *Client

	mu      sync.Mutex
	current *pollStream // current is nil before the first poll.
}

// stream returns a stream that has not ended yet.
func (p *poller) stream() *pollStream {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.current == nil || p.current.life.Err() != nil {
		s := &pollStream{wake: make(chan struct{}, 1), open: map[uint64]*openPoll{}}
		s.life, s.end = context.WithCancelCause(context.Background())
		go s.receiveResults(p.client)
		p.current = s
	}
	return p.current
}

// pollStream is the coordinator's end of a stream of polls. It ends with the client's connection at the latest.
// Its memory is bounded by the number of callers, even if the node reads nothing.
type pollStream struct {
	life context.Context // life ends with the stream, and has the stream's error as its cause.
	end  context.CancelCauseFunc
	wake chan struct{} // wake (capacity 1) says that there is something to send.

	mu        sync.Mutex
	lastID    uint64
	open      map[uint64]*openPoll // open has the polls that wait for a result, by id.
	unsent    list.List            // unsent has the *openPoll that wait to be sent, oldest first.
	cancelled []uint64             // cancelled has the ids of sent polls that the node is yet to be told to end.
}

type openPoll struct {
	message storagepb.Poll
	queued  *list.Element              // queued is the entry in pollStream.unsent, or nil once the poll is sent.
	result  chan *storagepb.PollResult // result has capacity 1, so a slow caller does not delay the stream.
}

// poll is like a unary call of Changes.
func (s *pollStream) poll(ctx context.Context, req *storagepb.ChangesRequest) result {
	p := s.add(req)
	select {
	case m := <-p.result:
		r := result{failure: m.Failure, response: m.Response}
		if m.Response == nil {
			r.status = status.Error(cmp.Or(codes.Code(m.Code), codes.Unknown), m.Error)
		}
		return r
	case <-s.life.Done():
		return result{status: context.Cause(s.life)}
	case <-ctx.Done():
		s.cancel(p)
		return result{status: status.FromContextError(ctx.Err()).Err()}
	}
}

func (s *pollStream) add(req *storagepb.ChangesRequest) *openPoll {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lastID++
	p := &openPoll{message: storagepb.Poll{Id: s.lastID, Request: req}, result: make(chan *storagepb.PollResult, 1)}
	p.queued = s.unsent.PushBack(p)
	s.open[s.lastID] = p
	s.signal()
	return p
}

func (s *pollStream) cancel(p *openPoll) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.open, p.message.Id)
	if p.queued != nil {
		s.unsent.Remove(p.queued)
		return
	}
	s.cancelled = append(s.cancelled, p.message.Id)
	s.signal()
}

func (s *pollStream) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// receiveResults opens the stream, and hands each result to its caller until the stream ends.
func (s *pollStream) receiveResults(c *Client) {
	defer panics.Handle(s.end)
	stream, err := c.stub.Polls(c.namingDisk(s.life), c.waits())
	if err != nil {
		s.end(err)
		return
	}
	go s.sendPolls(stream)
	for {
		batch, err := stream.Recv()
		if err != nil {
			s.end(err)
			return
		}
		s.deliver(batch.Results)
	}
}

func (s *pollStream) deliver(results []*storagepb.PollResult) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, result := range results {
		if p := s.open[result.Id]; p != nil {
			delete(s.open, result.Id)
			p.result <- result
		}
	}
}

func (s *pollStream) sendPolls(stream storagepb.StorageService_PollsClient) {
	defer panics.Handle(s.end)
	for {
		select {
		case <-s.wake:
		case <-s.life.Done():
			return
		}
		for batch := s.nextBatch(); batch != nil; batch = s.nextBatch() {
			switch err := stream.Send(batch); {
			case errors.Is(err, io.EOF):
				return // Recv tells why the stream has ended.
			case err != nil:
				s.end(err)
				return
			}
		}
	}
}

// nextBatch returns the next message, or nil if there is nothing to send.
func (s *pollStream) nextBatch() *storagepb.PollsRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.unsent.Len() == 0 && len(s.cancelled) == 0 {
		return nil
	}
	batch := &storagepb.PollsRequest{Cancelled: s.cancelled}
	s.cancelled = nil
	for size := 0; size < pollBatchBytes && s.unsent.Len() > 0; {
		p := s.unsent.Remove(s.unsent.Front()).(*openPoll)
		p.queued = nil
		batch.Polls = append(batch.Polls, &p.message)
		size += p.message.SizeVT()
	}
	return batch
}
