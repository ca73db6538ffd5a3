package grpcapi

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admin"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/internal/grpcconn"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// reusedGoroutines is the size of gRPC's pool of handler goroutines. Each further RPC starts a new goroutine.
const reusedGoroutines = 256

// stopGrace is how long health and reflection streams may continue after the last
// request when the server stops.
const stopGrace = time.Second

// maxStreams is how many RPCs one connection may have in flight.
const maxStreams = 1024

// A connection is closed gracefully after maxConnectionAge, so that clients spread over the coordinators again,
// or after being idle for maxConnectionIdle.
const (
	maxConnectionAge  = time.Hour
	maxConnectionIdle = 15 * time.Minute
)

// Options configure a Server.
type Options struct {
	Gate *entry.Gate // Gate is required.
	// Admin serves the administrative requests. Without Admin, such requests fail as internal errors.
	Admin   *admin.Service
	Version string // Version is the program's release, which GetStatus reports.
	// Judge, if not nil, returns for GetStatus a summary of the cluster's health, and the state of each backing store.
	Judge admin.Judge

	// TLS secures connections. If TLS is nil, connections are plaintext.
	TLS credentials.TransportCredentials
	// Spans, if not nil, adds a trace span to the context of each RPC.
	Spans stats.Handler

	// MaxConnections is how many authenticated connections may be open at once (default 1000). A few more may wait to
	// authenticate; see package admission.
	MaxConnections int

	// MaxPipelineOperations (default 4096) and MaxPipelineBytes (default 32 MiB) limit the operations in flight on one
	// Pipeline stream, and the bytes of their values. At a limit, the server stops reading from the stream.
	MaxPipelineOperations int
	MaxPipelineBytes      int
	// MaxPipelineAge is the age at which a Pipeline stream ends gracefully, so that the connection can be closed
	// (default 15 min).
	MaxPipelineAge time.Duration
}

func (o Options) withDefaults() (Options, error) {
	o.MaxConnections = cmp.Or(o.MaxConnections, entry.DefaultMaxConnections)
	o.MaxPipelineOperations = cmp.Or(o.MaxPipelineOperations, 4096)
	o.MaxPipelineBytes = cmp.Or(o.MaxPipelineBytes, 32<<20)
	o.MaxPipelineAge = cmp.Or(o.MaxPipelineAge, maxConnectionAge/4)
	var faults []error
	if o.Gate == nil {
		faults = append(faults, errors.New("no gate"))
	}
	if o.MaxConnections < 0 {
		faults = append(faults, fmt.Errorf("a limit of %d connections, want a positive one", o.MaxConnections))
	}
	if min(o.MaxPipelineOperations, o.MaxPipelineBytes) < 0 {
		faults = append(faults, fmt.Errorf("limits of %d pipelined operations and %d bytes, want positive ones",
			o.MaxPipelineOperations, o.MaxPipelineBytes))
	}
	if o.MaxPipelineAge < 0 {
		faults = append(faults, errors.New("a negative duration"))
	}
	if err := errors.Join(faults...); err != nil {
		return o, fmt.Errorf("gRPC server options: %w", err)
	}
	return o, nil
}

// Server serves the API under the current and the legacy service name, with server reflection
// and the standard health service. A Server is safe for concurrent use.
type Server struct {
	service     *service
	grpc        *grpc.Server
	health      *health.Server
	connections *grpcconn.Connections

	serving context.Context // serving is cancelled when the server stops, which ends the health and reflection streams.
	end     context.CancelFunc
}

// service has a handler for each RPC. A handler translates the request and the response, and
// returns errors unconverted.
type service struct {
	*admin.Service // Service has the administrative handlers.

	opts      Options
	gate      *entry.Gate
	pipelined sync.Pool // pipelined is a pool of *pipelined.
}

var _ coordinatorpb.CoordinatorServiceServer = (*service)(nil)

// New returns a server, which Serve starts.
func New(opts Options) (*Server, error) {
	opts, err := opts.withDefaults()
	if err != nil {
		return nil, err
	}
	s := &Server{
		service: &service{
			opts: opts, gate: opts.Gate, Service: opts.Admin,
			pipelined: sync.Pool{New: func() any { return new(pipelined) }},
		},
		health: health.NewServer(),
	}
	s.connections = &grpcconn.Connections{
		Pool:   opts.Gate.NewPool(rejections.GRPC, opts.MaxConnections, 0),
		Tokens: opts.Gate.NeedsTokens(), Wrap: s.newConnection,
	}
	s.serving, s.end = context.WithCancel(context.Background())
	settings := append(stream.ServerOptions(s.connections.Secure(opts.TLS)),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.ReadBufferSize(0), // meter.Conn already buffers reads.
		grpc.InTapHandle(s.admit),
		grpc.StatsHandler(messageSizes{}),
		grpc.StreamInterceptor(s.interceptStream),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			MaxConnectionIdle:     maxConnectionIdle,
			MaxConnectionAge:      maxConnectionAge,
			MaxConnectionAgeGrace: opts.MaxPipelineAge + opts.Gate.MaxTimeout(),
			Time:                  30 * time.Second,
			Timeout:               10 * time.Second,
		}),
	)
	if opts.Spans != nil {
		settings = append(settings, grpc.StatsHandler(opts.Spans))
	}
	s.grpc = grpc.NewServer(append(settings, grpc.NumStreamWorkers(reusedGoroutines))...)
	if err := errors.Join(s.register(coordinatorpb.CoordinatorService_ServiceDesc),
		s.register(legacyService())); err != nil {
		return nil, fmt.Errorf("gRPC server: %w", err)
	}
	grpc_health_v1.RegisterHealthServer(s.grpc, s.health)
	reflection.Register(s.grpc)
	s.report(grpc_health_v1.HealthCheckResponse_NOT_SERVING)
	if opts.Gate.IsOpen() {
		s.Ready()
	}
	return s, nil
}

// Ready reports to health checks that the coordinator accepts requests.
func (s *Server) Ready() { s.report(grpc_health_v1.HealthCheckResponse_SERVING) }

// NotReady reports to health checks that clients should use another coordinator, until Ready.
func (s *Server) NotReady() { s.report(grpc_health_v1.HealthCheckResponse_NOT_SERVING) }

// report sets the response to health checks, for each service and for the server.
func (s *Server) report(status grpc_health_v1.HealthCheckResponse_ServingStatus) {
	s.health.SetServingStatus("", status)
	for name := range s.grpc.GetServiceInfo() {
		if strings.HasSuffix(name, "CoordinatorService") {
			s.health.SetServingStatus(name, status)
		}
	}
}

// register serves the RPCs of desc, and fails if package entry has no access rule for an RPC.
func (s *Server) register(desc grpc.ServiceDesc) error {
	for _, d := range desc.Streams {
		if m := entry.MethodNamed(d.StreamName); m == nil || m.PerOperation() != d.ClientStreams {
			return fmt.Errorf("no access rule for the stream %s", d.StreamName)
		}
	}
	desc.Streams = slices.Clone(desc.Streams)
	for _, d := range desc.Methods {
		m := entry.MethodNamed(d.MethodName)
		if m == nil {
			return fmt.Errorf("no access rule for %s", d.MethodName)
		}
		desc.Streams = append(desc.Streams, grpc.StreamDesc{
			StreamName: d.MethodName, Handler: accepting(s.service.unary(m, d.Handler)),
		})
	}
	desc.Methods = nil
	s.grpc.RegisterService(&desc, s.service)
	return nil
}

// Serve accepts connections until Stop is called, and then returns nil.
func (s *Server) Serve(lis net.Listener) error {
	if err := s.grpc.Serve(s.connections.Limit(lis)); err != nil && !errors.Is(err, grpc.ErrServerStopped) {
		return fmt.Errorf("serve gRPC on %s: %w", lis.Addr(), err)
	}
	return nil
}

// Connections returns the number of open connections.
func (s *Server) Connections() int { return s.connections.Open() }

// Stop stops the server gracefully: health reports NOT_SERVING, the requests in flight finish, and then connections
// are closed. If ctx ends first, the remaining requests are cut off, and Stop returns an error that says how many.
func (s *Server) Stop(ctx context.Context) error {
	s.health.Shutdown()
	err := s.service.gate.Traffic.Drain(ctx)
	s.end()
	ctx, cancel := context.WithTimeout(ctx, stopGrace)
	defer cancel()
	stream.Stop(ctx, s.grpc, s.connections.CloseAll)
	if err != nil {
		return fmt.Errorf("stop gRPC server: %w", err)
	}
	return nil
}

// interceptStream ends health and reflection streams when the server stops. The streams of the API end earlier,
// when entry.Gate stops accepting requests.
func (s *Server) interceptStream(
	srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler,
) (err error) {
	defer panics.Handle(func(fault error) { err = s.service.internalError(fault) })
	switch {
	case srv != any(s.service):
		ctx, cancel := context.WithCancel(stream.Context())
		defer cancel()
		defer context.AfterFunc(s.serving, cancel)()
		return handler(srv, &endingStream{stream, ctx})
	case info.IsClientStream:
		return handler(srv, stream)
	}
	return s.streaming(stream, info.FullMethod, handler)
}

// internalError reports a panic outside entry.Gate.Serve, and returns the status that ends the RPC.
func (s *service) internalError(fault error) error {
	s.gate.ReportPanic(fault)
	return status.Error(codes.Internal, "internal error; the coordinator's log has the details")
}

// endingStream is a health or reflection stream whose context also ends when the server stops.
type endingStream struct {
	grpc.ServerStream
	ctx context.Context
}

func (s *endingStream) Context() context.Context { return s.ctx }
