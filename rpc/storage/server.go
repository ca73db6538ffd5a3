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
	"github.com/pairdb/coordinator/rpc/internal/convert"
	"github.com/pairdb/coordinator/rpc/internal/grpcconn"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// DefaultMaxConnections suffices for 256 coordinators. Each keeps up to three connections, and probes with a fourth.
const DefaultMaxConnections = 1024

// defaultMaxOperations is the default of ServerOptions.MaxOperations.
const defaultMaxOperations = 8192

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
	o.MaxBytes = cmp.Or(o.MaxBytes, 32<<20)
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
	storagepb.RegisterStorageServiceServer(s.grpc, &service{s, opts.Replica})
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
	who, err := s.opts.Replica.Describe(ctx)
	if err != nil {
		return unaryStatus(err)
	}
	if who.UUID != want[0] {
		return status.Errorf(codes.Unavailable, "the data directory there is %s, want %.64s", who.UUID, want[0])
	}
	return nil
}

// service contains the gRPC handlers.
type service struct {
	server  *Server
	replica coord.Replica
}

var _ storagepb.StorageServiceServer = (*service)(nil)

// Describe returns the node's identity and disk usage.
func (s *service) Describe(ctx context.Context, _ *storagepb.DescribeRequest) (*storagepb.DescribeResponse, error) {
	d, err := s.replica.Describe(ctx)
	if err != nil {
		return nil, unaryStatus(err)
	}
	return &storagepb.DescribeResponse{
		Id: d.ID, Uuid: d.UUID, Keys: d.Keys, Bytes: d.Bytes, DiskUsedFraction: d.DiskUsedFraction,
		DiskUsed: d.Space.Used, DiskFree: d.Space.Free, DiskReserve: d.Space.Reserve,
		InternalKeys: d.InternalKeys, Zone: s.server.opts.Zone,
		Generation: d.Generation, Epoch: d.Epoch, Cluster: d.Cluster,
		Damaged: convert.Each(d.Damaged, spanMessage), Stalled: int64(d.Stalled),
		Forfeited: d.LostGeneration, DiskFull: d.DiskFull, Version: d.Version, ErasedBefore: d.ErasedBefore,
		OldestClusterVersion: uint32(d.Supports.Oldest), NewestClusterVersion: uint32(d.Supports.Newest),
	}, nil
}

// Sizes returns how many bytes the replica stores in keyspaces.
func (s *service) Sizes(ctx context.Context, req *storagepb.SizesRequest) (*storagepb.SizesResponse, error) {
	if len(req.Keyspaces) > coord.MaxSizes {
		return nil, status.Errorf(codes.InvalidArgument, "%d keyspaces are named, want at most %d",
			len(req.Keyspaces), coord.MaxSizes)
	}
	sizes, err := s.replica.Sizes(ctx, req.Keyspaces)
	if err != nil {
		return nil, unaryStatus(err)
	}
	resp := new(storagepb.SizesResponse)
	for _, u := range sizes {
		resp.Bytes = append(resp.Bytes, u.Live)
		resp.Overheads = append(resp.Overheads, &storagepb.Overhead{
			LeasesAndReceipts: u.LeasesAndReceipts, Tombstones: u.Tombstones, Transient: u.Transient,
			Leases: u.Leases, EndedLeases: u.EndedLeases, Stamped: u.Stamped,
		})
	}
	return resp, nil
}

// Strip drops the bytes of expired values.
func (s *service) Strip(ctx context.Context, req *storagepb.StripRequest) (*storagepb.StripResponse, error) {
	more, err := s.replica.Strip(ctx, req.Before)
	return &storagepb.StripResponse{More: more}, unaryStatus(err)
}

// Floors raises the timestamps that new versions in the given token ranges must exceed, and returns these timestamps
// for all ranges of the replica.
func (s *service) Floors(ctx context.Context, req *storagepb.FloorsRequest) (*storagepb.FloorsResponse, error) {
	raise, err := readLowWaterMarks(req.Raise)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	marks, err := s.replica.Floors(ctx, req.Epoch, req.Generation, raise)
	if epoch := epochOf(err); epoch != 0 {
		return &storagepb.FloorsResponse{StaleEpoch: epoch}, nil
	}
	if err != nil {
		return nil, unaryStatus(err)
	}
	return &storagepb.FloorsResponse{LowWaterMarks: convert.Each(marks, lowWaterMarkMessage)}, nil
}

// Advance raises the counter on the disk by which an outdated copy of the disk is recognized.
func (s *service) Advance(ctx context.Context, req *storagepb.AdvanceRequest) (*storagepb.AdvanceResponse, error) {
	generation, err := s.replica.Advance(ctx, req.Known, req.Least)
	return &storagepb.AdvanceResponse{Generation: generation}, unaryStatus(err)
}

// Clear deletes everything on the disk if the disk's counter (see Advance) shows that the disk is an outdated copy.
func (s *service) Clear(ctx context.Context, req *storagepb.ClearRequest) (*storagepb.ClearResponse, error) {
	if req.Uuid == "" || len(req.Uuid) > coord.MaxIDBytes {
		return nil, status.Errorf(codes.InvalidArgument, "the uuid has %d bytes, want 1 to %d",
			len(req.Uuid), coord.MaxIDBytes)
	}
	cleared, err := s.replica.Clear(ctx, req.Below, req.Uuid)
	return &storagepb.ClearResponse{Cleared: cleared}, unaryStatus(err)
}

// Discard deletes the keys of token ranges that are damaged on disk, so that the keys can be written again.
func (s *service) Discard(ctx context.Context, req *storagepb.DiscardRequest) (*storagepb.DiscardResponse, error) {
	if len(req.Spans) > coord.MaxDamagedSpans {
		return nil, status.Errorf(codes.InvalidArgument, "%d spans, want at most %d",
			len(req.Spans), coord.MaxDamagedSpans)
	}
	err := s.replica.Discard(ctx, req.Epoch, convert.Each(req.Spans, readSpan))
	return new(storagepb.DiscardResponse), unaryStatus(err)
}

// Changes returns which keys have changed, or waits for the next change.
func (s *service) Changes(ctx context.Context, req *storagepb.ChangesRequest) (*storagepb.ChangesResponse, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// A shutdown ends this long poll, instead of waiting for a key to change.
	stop := context.AfterFunc(s.server.life, cancel)
	defer stop()
	return s.readChanges(ctx, req)
}

func (s *service) readChanges(ctx context.Context, req *storagepb.ChangesRequest) (*storagepb.ChangesResponse, error) {
	if req.Limit < 1 || req.Limit > coord.MaxScanPage {
		return nil, status.Errorf(codes.InvalidArgument, "limit is %d, want 1 to %d", req.Limit, coord.MaxScanPage)
	}
	page, err := s.replica.Changes(ctx, coord.ChangesRequest{
		Keyspace: req.Keyspace, After: req.After, Limit: int(req.Limit), Filter: req.Prefixes,
		Wait: time.Duration(req.WaitMs) * time.Millisecond, Generation: req.Generation, Now: req.Now,
	})
	switch {
	case errors.Is(err, coord.ErrChangesForgotten):
		return &storagepb.ChangesResponse{Forgotten: true}, nil
	case err != nil && s.server.isStopping():
		return nil, errStopping
	case err != nil:
		return nil, unaryStatus(err)
	}
	resp := &storagepb.ChangesResponse{
		Next: page.Next, More: page.More, Epoch: page.Epoch, Changes: make([]*storagepb.KeyChange, len(page.Changes)),
	}
	for i, c := range page.Changes {
		resp.Changes[i] = &storagepb.KeyChange{
			Key: c.Key, Timestamp: c.Version.Timestamp, WriterId: c.Version.Writer.ID,
			WriterIncarnation: c.Version.Writer.Incarnation, At: c.At,
		}
	}
	return resp, nil
}

// Checksums returns a checksum of each requested token range.
func (s *service) Checksums(
	ctx context.Context, req *storagepb.ChecksumsRequest,
) (*storagepb.ChecksumsResponse, error) {
	if len(req.Spans) > coord.MaxChecksumSpans {
		return nil, status.Errorf(codes.InvalidArgument, "%d spans, want at most %d",
			len(req.Spans), coord.MaxChecksumSpans)
	}
	checksums, err := s.replica.Checksums(ctx, coord.ChecksumRequest{
		Epoch: req.Epoch, Spans: convert.Each(req.Spans, readSpan), Keyspace: req.Keyspace, Sizes: req.Sizes,
	})
	if epoch := epochOf(err); epoch != 0 {
		return &storagepb.ChecksumsResponse{StaleEpoch: epoch}, nil
	}
	if err != nil {
		return nil, unaryStatus(err)
	}
	resp := checksumsMessage(checksums)
	if req.Sizes {
		addSizes(resp, checksums)
		return resp, nil
	}
	s.server.compared.Add(int64(req.SizeVT() + resp.SizeVT()))
	return resp, nil
}
