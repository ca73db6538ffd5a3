package storage

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// Options configure a Client.
type Options struct {
	Address string // Address is HOST:PORT, and is required.
	// NodeID and UUID identify the node that is expected at Address. A node with
	// another id or data directory is not used. Empty strings match every node.
	NodeID string
	UUID   string
	// Synced is the newest durable commit that this data directory has reported to a previous Client (see
	// coord.Heartbeat.Synced). The node is told the number on connecting, and so can detect lost writes.
	Synced uint64
	// TLS secures the connections; nil means plaintext.
	TLS credentials.TransportCredentials
	// Local is the server in this process, or nil. If Local responds at Address, operations on keys and short scans use
	// no socket. Unary calls always use one, and so keep showing whether the address works.
	Local *Server
	// Process is a random number of this process, by which the node ties a RollCall to the streams.
	// It is 0 for a client that makes no roll calls.
	Process uint64
	// Connected is signalled, without waiting, whenever a stream has connected. It may be nil.
	Connected chan<- struct{}

	// MaxCalls (default 16,384) and MaxBytes (default 64 MiB) bound the calls that wait for a response, and the bytes
	// of the calls' keys and values. Further calls are rejected at once.
	MaxCalls int
	MaxBytes int
	// MaxLargeCalls (default 64) and maxLargeBytes bound the waiting calls with values above 256 KiB.
	// One keyspace may use four fifths of both limits. At most MaxLargeInFlight (default 4) such calls are sent without
	// a response, and further ones wait in the client.
	MaxLargeCalls    int
	MaxLargeInFlight int

	// HungAfter is how long a node may stay silent while calls are outstanding (default 1 s). After that time, calls
	// are rejected until the node responds again.
	HungAfter time.Duration

	// Messages counts the batches that are sent (default: a new counter). Clients may share a counter.
	Messages *Messages

	// StatsHandler observes all gRPC calls except the streams of operations. StatsHandler may be nil.
	StatsHandler stats.Handler
	// Observed reports whether StatsHandler records the calls of a context. It may be nil. Short scans are then unary
	// calls, so that the trace of a listing shows its nodes.
	Observed func(context.Context) bool

	// Dial opens a connection to an address (default: a TCP connection).
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

func (o Options) withDefaults() Options {
	o.MaxCalls = cmp.Or(o.MaxCalls, 16_384)
	o.MaxBytes = cmp.Or(o.MaxBytes, 64<<20)
	o.MaxLargeCalls = cmp.Or(o.MaxLargeCalls, 64)
	o.MaxLargeInFlight = cmp.Or(o.MaxLargeInFlight, 4)
	o.HungAfter = cmp.Or(o.HungAfter, time.Second)
	o.Messages = cmp.Or(o.Messages, new(Messages))
	if o.TLS == nil {
		o.TLS = insecure.NewCredentials()
	}
	if o.Dial == nil {
		o.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		}
	}
	return o
}

// name describes the node for error messages.
func (o *Options) name() string {
	if o.NodeID != "" {
		return "storage node " + o.NodeID + " at " + o.Address
	}
	return "storage node at " + o.Address
}

const (
	// maxLargeBytes bounds the waiting values above 256 KiB.
	maxLargeBytes = 64 << 20
	// connectTimeout bounds an attempt to connect, including the first message, in which the node identifies itself.
	connectTimeout = 2 * time.Second
	// retryMin and retryMax bound the backoff between two attempts to connect, so that a node is used within a
	// second after returning.
	retryMin = 50 * time.Millisecond
	retryMax = 600 * time.Millisecond
)

// Client implements coord.Replica for a storage node in another process.
type Client struct {
	opts  Options
	clock *nodeClock
	small *link
	large *link
	conn  *grpc.ClientConn // conn carries the unary calls and the polls.
	stub  storagepb.StorageServiceClient
	polls poller

	scanPlaces chan struct{} // scanPlaces has an element for each short scan on the stream.

	roundPlaces chan struct{} // roundPlaces has an element for each large round.
	largeRounds sync.WaitGroup
}

var _ coord.Replica = (*Client)(nil)

// Dial returns a client that connects in the background, and again whenever a connection breaks. Dial fails only if
// the address is malformed.
func Dial(opts Options) (*Client, error) {
	opts = opts.withDefaults()
	conn, err := newConn(&opts, opts.Dial, opts.StatsHandler)
	if err != nil {
		return nil, err
	}
	clock := new(nodeClock)
	clock.synced.Store(opts.Synced)
	// Large values get their own stream, on which the node may stay silent ten times as long before it counts as hung.
	large := newLink(&opts, clock, linkLimits{calls: opts.MaxLargeCalls, bytes: maxLargeBytes,
		inFlight: opts.MaxLargeInFlight, hungAfter: 10 * opts.HungAfter, large: true}, nil)
	small := newLink(&opts, clock, linkLimits{calls: opts.MaxCalls, bytes: opts.MaxBytes,
		inFlight: opts.MaxCalls, hungAfter: opts.HungAfter}, large.do)
	c := &Client{
		opts: opts, clock: clock, small: small, large: large, conn: conn, stub: storagepb.NewStorageServiceClient(conn),
		scanPlaces: make(chan struct{}, maxShortScans), roundPlaces: make(chan struct{}, opts.MaxLargeCalls),
	}
	c.polls.client = c
	return c, nil
}

// newConn returns a gRPC connection to the node, which connects at the first use.
func newConn(
	opts *Options, dial func(context.Context, string) (net.Conn, error), observer stats.Handler,
) (*grpc.ClientConn, error) {
	settings := append(stream.DialOptions(opts.TLS),
		grpc.WithContextDialer(dial),
		grpc.WithDisableRetry(),
		grpc.WithDisableServiceConfig(),
		grpc.WithIdleTimeout(0),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time: keepaliveTime, Timeout: keepaliveTimeout, PermitWithoutStream: true,
		}),
		grpc.WithDefaultCallOptions(
			grpc.ForceCodecV2(codec.New()),
			grpc.MaxCallRecvMsgSize(stream.MaxMessageBytes),
			grpc.MaxCallSendMsgSize(stream.MaxMessageBytes),
		),
	)
	if observer != nil {
		settings = append(settings, grpc.WithStatsHandler(observer))
	}
	// With "passthrough", the dialer resolves the host name at each attempt. gRPC's resolver does so only every 30 s.
	conn, err := grpc.NewClient("passthrough:///"+opts.Address, settings...)
	if err != nil {
		return nil, fmt.Errorf("dial %s: %w", opts.name(), err)
	}
	return conn, nil
}

// Do starts an operation at the storage node. The result goes to call.Caller (see coord.Replica). The node receives
// the operations in order, except those with a large value and large rounds.
func (c *Client) Do(call *coord.Call) {
	switch {
	case len(call.Version.Value) > largeValue, !call.Kind.IsGathered() && isLargeTransaction(call.Round):
		c.large.do(call)
	case hasRound(call) && isLargeRecovery(call.Round):
		c.startLargeRound(call)
	default:
		c.small.do(call)
	}
}

// Unavailable returns why the node cannot take calls now, or nil.
// The separate stream for large values is not considered.
func (c *Client) Unavailable() error { return c.small.unavailable() }

// InProcess reports whether the node has turned out to be Options.Local.
func (c *Client) InProcess() bool { return c.small.local.Load() }

// Heartbeat returns what the node reported last, such as the id of its current run and its clocks. The node sends
// a report with each response, and at least every 5 s.
func (c *Client) Heartbeat() coord.Heartbeat { return c.clock.last() }

// waits returns the gRPC option that makes a unary call wait for a reconnect instead of failing at once, but only
// if the node is known to be up, because it responds on the separate stream for reads and writes.
func (c *Client) waits() grpc.CallOption {
	return grpc.WaitForReady(c.small.unavailable() == nil)
}

// diskHeader carries the UUID of the disk for which a unary call is meant. Such calls have their own connection, so
// the check at the start of a stream does not cover them.
const diskHeader = "pairdb-disk"

// namingDisk adds diskHeader to the context of a call.
func (c *Client) namingDisk(ctx context.Context) context.Context {
	if c.opts.UUID == "" {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, diskHeader, c.opts.UUID)
}

// Close closes the connections. Calls in flight fail with coord.ErrReplicaUnavailable.
func (c *Client) Close() error {
	c.small.close()
	c.large.close()
	defer c.largeRounds.Wait()
	return c.conn.Close()
}
