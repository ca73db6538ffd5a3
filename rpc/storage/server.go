package storage

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/coord/workers"
	"github.com/pairdb/coordinator/rpc/entry/admission"
	"github.com/pairdb/coordinator/rpc/internal/grpcconn"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// DefaultMaxConnections suffices for 256 coordinators. Each keeps up to three connections, and probes with a fourth.
const DefaultMaxConnections = 1024

// These are the defaults of ServerOptions.MaxOperations and MaxBytes.
const (
	defaultMaxOperations = 8192
	defaultMaxBytes      = 32 << 20
)

// ServerOptions configure a Server.
type ServerOptions struct {
	// Replica is served to coordinators, and is required. The caller closes Replica after Stop. A Replica that is a
	// coord.LostCommitChecker checks for lost writes whenever a coordinator connects,
	// before any of its operations start.
	Replica coord.Replica
	// Zone is reported in the node's description, and may be empty.
	Zone string
	// Process is the Options.Process of the coordinator in the same process, or 0 if there is none.
	Process uint64
	// TLS secures connections; nil means plaintext.
	TLS credentials.TransportCredentials

	// Tracing records spans for the calls that coordinators trace. A nil Tracing records nothing.
	Tracing Tracing
	// Panicked receives each panic that has failed a call or a stream, and may be nil.
	Panicked func(error)

	// MaxConnections bounds the open connections (default 1024). Further connections are closed on arrival.
	MaxConnections int
	// MaxOperations (default 8192) and MaxBytes (default 32 MiB) bound what one stream may have in flight: operations,
	// and bytes of values that were received or wait to be sent. At either limit, the server stops reading the stream.
	MaxOperations int
	MaxBytes      int
}

// Tracing records the spans of a storage node. The methods are safe for concurrent use and do not block.
type Tracing interface {
	// Handler observes all gRPC calls.
	Handler() stats.Handler
	// Call records an operation that belongs to a trace. The implementation must not keep the call.
	Call(call *coord.Call, began time.Time, err error)
}

func (o ServerOptions) withDefaults() (ServerOptions, error) {
	o.MaxConnections = cmp.Or(o.MaxConnections, DefaultMaxConnections)
	o.MaxOperations = cmp.Or(o.MaxOperations, defaultMaxOperations)
	o.MaxBytes = cmp.Or(o.MaxBytes, defaultMaxBytes)
	var faults []error
	if o.Replica == nil {
		faults = append(faults, errors.New("no replica"))
	}
	if min(o.MaxConnections, o.MaxOperations, o.MaxBytes) < 0 {
		faults = append(faults, errors.New("a negative limit"))
	}
	if err := errors.Join(faults...); err != nil {
		return o, fmt.Errorf("storage server options: %w", err)
	}
	return o, nil
}

// Server serves a replica to coordinators, with server reflection and the standard health service. The methods are
// safe for concurrent use.
type Server struct {
	opts        ServerOptions
	grpc        *grpc.Server
	health      *health.Server
	connections *grpcconn.Connections
	roster      *Roster
	messages    Messages
	compared    atomic.Int64 // compared is the total size of the Checksums requests and responses.
	assembling  atomic.Int64 // assembling is the size of the large rounds in memory.
	tasks       sync.Pool

	workers workers.Pool // workers runs the short scans.
	serving sync.RWMutex // Each short scan and large round holds a read lock, so that Stop can wait for all.

	life context.Context // life ends when Stop begins, and new operations are then rejected.
	end  context.CancelFunc

	pipes    sync.RWMutex    // Each pipe holds a read lock while it is served, so that Stop can wait for all.
	grace    context.Context // grace ends when Stop has run out of time, which breaks the pipes.
	endGrace context.CancelFunc
}

// NewServer returns a server that accepts no connections before Serve.
func NewServer(opts ServerOptions) (*Server, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	s := &Server{
		opts:        opts,
		roster:      newRoster(opts.Process),
		health:      health.NewServer(),
		connections: &grpcconn.Connections{Pool: admission.New(admission.Options{Places: opts.MaxConnections})},
		tasks:       sync.Pool{New: func() any { return new(task) }},
	}
	s.life, s.end = context.WithCancel(context.Background())
	s.grace, s.endGrace = context.WithCancel(context.Background())
	settings := append(stream.ServerOptions(s.connections.Secure(opts.TLS)),
		grpc.MaxConcurrentStreams(4096),
		grpc.UnaryInterceptor(s.interceptUnary),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: serverKeepaliveTime, Timeout: keepaliveTimeout}),
	)
	if opts.Tracing != nil {
		settings = append(settings, grpc.StatsHandler(opts.Tracing.Handler()))
	}
	s.grpc = grpc.NewServer(settings...)
	handlers := &service{server: s}
	s.grpc.RegisterService(handlers.describe(), handlers)
	grpc_health_v1.RegisterHealthServer(s.grpc, s.health)
	reflection.Register(s.grpc)
	s.health.SetServingStatus(storagepb.StorageService_ServiceDesc.ServiceName,
		grpc_health_v1.HealthCheckResponse_SERVING)
	return s, nil
}

// Serve accepts connections until Stop, and then returns nil.
func (s *Server) Serve(lis net.Listener) error {
	s.roster.begin()
	if err := s.grpc.Serve(s.connections.Limit(lis)); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
		return fmt.Errorf("serve storage gRPC on %s: %w", lis.Addr(), err)
	}
	return nil
}

// Connections returns the number of open connections.
func (s *Server) Connections() int { return s.connections.Open() }

// Roster returns the record of the coordinators that use the node.
func (s *Server) Roster() *Roster { return s.roster }

// Messages counts the batches of operations that were received.
func (s *Server) Messages() *Messages { return &s.messages }

// ComparedBytes returns the total size of the Checksums requests and responses,
// which compare this node with other nodes.
func (s *Server) ComparedBytes() int64 { return s.compared.Load() }

// Stop rejects new operations, completes the operations in flight, and closes all connections, at the latest when ctx
// ends. No call of the replica starts after Stop has returned.
func (s *Server) Stop(ctx context.Context) {
	s.health.Shutdown()
	s.end()
	release := context.AfterFunc(ctx, s.endGrace)
	defer release()
	<-stream.Stop(ctx, s.grpc, s.connections.CloseAll)
	s.pipes.Lock()
	defer s.pipes.Unlock()
	s.serving.Lock()
	defer s.serving.Unlock()
	s.workers.Close()
}

func (s *Server) isStopping() bool { return s.life.Err() != nil }

var errStopping = status.Error(codes.Unavailable, "the storage node is shutting down")

// internalError reports a panic, and returns the status that ends the call or stream. The node goes on serving,
// because a handler stores nothing but whole, atomic batches.
func (s *Server) internalError(fault error) error {
	if s.opts.Panicked != nil {
		s.opts.Panicked(fault)
	}
	return status.Error(codes.Internal, "internal error; the storage node's log has the details")
}

// interceptUnary rejects the unary calls of the storage service during shutdown, and otherwise limits each
// call to maxUnaryTime. Health checks pass unchanged, so that a client can see the shutdown.
func (s *Server) interceptUnary(
	ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
) (_ any, err error) {
	defer panics.Handle(func(fault error) { err = s.internalError(fault) })
	if _, storage := info.Server.(*service); !storage {
		return handle(ctx, req)
	}
	if s.isStopping() {
		return nil, errStopping
	}
	ctx, cancel := context.WithTimeout(ctx, maxUnaryTime)
	defer cancel()
	if err := s.checkDisk(ctx); err != nil {
		return nil, err
	}
	return handle(ctx, req)
}

// checkDisk fails if a call is meant for another disk (see diskHeader).
func (s *Server) checkDisk(ctx context.Context) error {
	want := metadata.ValueFromIncomingContext(ctx, diskHeader)
	if len(want) == 0 {
		return nil
	}
	who, err := coord.Describe(ctx, s.opts.Replica)
	if err != nil {
		return statusOf(err)
	}
	if who.UUID != want[0] {
		return status.Errorf(codes.Unavailable, "the data directory there is %s, want %.64s", who.UUID, want[0])
	}
	return nil
}

// service has the gRPC handlers of the streams and of the roll call. The others come from the table (see describe).
type service struct {
	storagepb.UnimplementedStorageServiceServer
	server *Server
}
