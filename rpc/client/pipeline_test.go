package client

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// strict serves streams within the limits of proxies, in virtual time. It acknowledges every
// write, that of the key "slow" after a minute, and that of the key "lost" never.
type strict struct {
	pb.UnimplementedCoordinatorServiceServer
	t            *testing.T
	silent       atomic.Bool // new streams get no headers
	stalled      atomic.Bool // new streams get headers, and are not read
	opened, open atomic.Int64
}

func (s *strict) Pipeline(stream grpc.BidiStreamingServer[pb.PipelineRequest, pb.PipelineResponse]) error {
	s.opened.Add(1)
	s.open.Add(1)
	defer s.open.Add(-1)
	if s.silent.Load() {
		if _, err := stream.Recv(); err == nil {
			s.t.Error("a request came before the headers")
		}
		return nil
	}
	_ = stream.Send(new(pb.PipelineResponse))
	if s.stalled.Load() {
		<-stream.Context().Done()
		return nil
	}
	var sending sync.Mutex
	var responding sync.WaitGroup
	defer responding.Wait()
	for began, bytes := time.Now(), 0; ; {
		m, err := stream.Recv()
		bytes += prefixBytes + m.SizeVT()
		if bytes > 1<<20 || time.Since(began) >= 30*time.Second {
			s.t.Errorf("a stream has carried %d bytes in %v", bytes, time.Since(began))
		}
		if errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		for _, op := range m.Operations {
			if op.Key == "ending" || op.TenantId == "ending" { // with a status that a proxy holds back
				_ = stream.Send(new(pb.PipelineResponse))
				continue
			}
			responding.Go(func() {
				if backoff.Sleep(stream.Context(),
					map[string]time.Duration{"slow": time.Minute, "lost": time.Hour}[op.Key]) {
					sending.Lock()
					defer sending.Unlock()
					_ = stream.Send(&pb.PipelineResponse{Answers: []*pb.PipelineAnswer{{Id: op.Id}}})
				}
			})
		}
	}
}

// withStrict runs a test with a client that does not retry.
func withStrict(t *testing.T, test func(*testing.T, *strict, *Client)) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &strict{t: t}
		l := bufconn.Listen(1 << 20)
		g := grpc.NewServer(grpc.StaticStreamWindowSize(64 << 10))
		pb.RegisterCoordinatorServiceServer(g, s)
		go g.Serve(l)
		defer g.Stop()
		c, err := Dial("passthrough:///strict", Options{
			Connections: 1, MaxAttempts: 1, Timeout: 2 * time.Minute, IdempotentWrites: false,
			DialOptions: []grpc.DialOption{
				grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
					return l.DialContext(ctx)
				}),
				grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: time.Hour}),
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		test(t, s, c)
	})
}

// A response without a result must not send a transaction to the RPC, where it would run again.
func TestTransactionWithoutAResultIsInDoubt(t *testing.T) {
	withStrict(t, func(t *testing.T, _ *strict, c *Client) {
		_, err := c.Commit(t.Context(), TransactRequest{Then: []Step{{Kind: StepWrite, Key: "k"}}})
		if failed, _ := errors.AsType[*Error](err); !errors.Is(err, ErrUnavailable) || failed.Outcome != InDoubt {
			t.Errorf("got %v, want an outcome in doubt", err)
		}
	})
}

func TestTransactionAtAGracefulEndIsNotApplied(t *testing.T) {
	withStrict(t, func(t *testing.T, _ *strict, c *Client) {
		_, err := c.Commit(t.Context(), TransactRequest{Tenant: "ending", Then: []Step{{Kind: StepWrite, Key: "k"}}})
		if failed, _ := errors.AsType[*Error](err); !errors.Is(err, ErrUnavailable) || failed.Outcome != NotApplied {
			t.Errorf("got %v, want no effect", err)
		}
	})
}

// Full streams are replaced. A slow write stays on its stream, and does not delay the next ones.
func TestStreamsRotateBySize(t *testing.T) {
	withStrict(t, func(t *testing.T, s *strict, c *Client) {
		slow := make(chan error, 1)
		go func() { slow <- c.Put(t.Context(), "slow", nil) }()
		synctest.Wait()
		var writers sync.WaitGroup
		for _, size := range []int{0, 100, 30_000, inlineBytes} {
			writers.Go(func() {
				for range 20 {
					if err := c.Put(t.Context(), "k", make([]byte, size)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		writers.Wait()
		if n := s.opened.Load(); len(slow) > 0 || n < 6 || n > 8 {
			t.Errorf("%d streams for 6 MB; the slow write has ended: %t", n, len(slow) > 0)
		}
		if err := <-slow; err != nil {
			t.Error(err)
		}
	})
}

// No stream stays open: neither a busy one, nor an idle one, nor one whose response never comes.
func TestStreamsRotateByAge(t *testing.T) {
	withStrict(t, func(t *testing.T, s *strict, c *Client) {
		for range 100 {
			if err := c.Put(t.Context(), "k", nil); err != nil {
				t.Fatal(err)
			}
			time.Sleep(time.Second)
		}
		if e := c.Put(t.Context(), "lost", nil).(*Error); !errors.Is(e, ErrDeadlineExceeded) || e.Outcome != InDoubt {
			t.Error(e)
		}
		time.Sleep(time.Minute)
		if opened, open := s.opened.Load(), s.open.Load(); opened > 6 || open != 0 {
			t.Errorf("%d streams were opened, and %d are open", opened, open)
		}
	})
}

// A proxy stops reading a stream when its coordinator is silent, so that sending blocks. The next
// stream may lead to another coordinator.
func TestStalledStreamIsReplaced(t *testing.T) {
	withStrict(t, func(t *testing.T, s *strict, c *Client) {
		s.stalled.Store(true)
		for range 2 { // the first fills the window
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if e := c.Put(ctx, "k", make([]byte, inlineBytes)).(*Error); e.Outcome != InDoubt {
				t.Error(e)
			}
			cancel()
		}
		s.stalled.Store(false)
		if err := c.Put(t.Context(), "k", nil); err != nil {
			t.Error(err)
		}
	})
}

func TestNothingIsSentBeforeTheHeaders(t *testing.T) {
	withStrict(t, func(t *testing.T, s *strict, c *Client) {
		s.silent.Store(true)
		if e := c.Put(t.Context(), "k", nil).(*Error); !errors.Is(e, ErrUnavailable) || e.Outcome != NotApplied {
			t.Error(e)
		}
	})
}

func TestAnnouncedEndNeedsNoStatus(t *testing.T) {
	withStrict(t, func(t *testing.T, _ *strict, c *Client) {
		if e := c.Put(t.Context(), "ending", nil).(*Error); !errors.Is(e, ErrUnavailable) || e.Outcome != NotApplied {
			t.Error(e)
		}
	})
}

func TestErrorsOfProxies(t *testing.T) {
	const response = `unexpected HTTP status code received from server: %d (Text); transport: ` +
		`received unexpected content-type "text/html"`
	for _, test := range []struct {
		code      codes.Code
		message   string
		temporary bool
		want      string
	}{
		{codes.Unavailable, fmt.Sprintf(response, 502), true, "the proxy responded with 502 Bad Gateway, in_doubt"},
		{
			codes.Unknown, fmt.Sprintf(response, 500), true,
			"the proxy responded with 500 Internal Server Error, in_doubt",
		},
		{codes.Unimplemented, fmt.Sprintf(response, 404), false, "the proxy responded with 404 Not Found, in_doubt"},
		{
			codes.Internal, "stream terminated by RST_STREAM with error code: INTERNAL_ERROR", true,
			"stream terminated by RST_STREAM with error code: INTERNAL_ERROR, in_doubt",
		},
		{codes.Internal, "a bug", false, "a bug, in_doubt"},
	} {
		e := callError(status.Error(test.code, test.message), true)
		if e.temporary() != test.temporary || e.Error() != test.want {
			t.Errorf("%s: %v, temporary: %t", test.message, e, e.temporary())
		}
	}
}
