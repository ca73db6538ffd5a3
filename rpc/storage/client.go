package storage

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"github.com/pairdb/coordinator/rpc/internal/convert"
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
// the operations in order, except those with a large value and large recoveries.
func (c *Client) Do(call *coord.Call) {
	switch {
	case len(call.Version.Value) > largeValue:
		c.large.do(call)
	case hasRound(call) && isLargeRound(call.Round):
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

// failFast is the option of a unary call that never waits for a connection in backoff.
var failFast = grpc.WaitForReady(false)

// unary makes a unary call that takes at most maxUnaryTime, and converts a failure to the errors of
// package coord. The text of an error begins with action and the node's name. A response that reports
// a stale epoch becomes a *coord.StaleRingError.
func unary[Request, Response any](ctx context.Context, c *Client, action string, wait grpc.CallOption,
	method func(context.Context, *Request, ...grpc.CallOption) (*Response, error), req *Request) (*Response, error) {
	ctx, cancel := context.WithTimeout(ctx, maxUnaryTime)
	defer cancel()
	resp, err := method(c.namingDisk(ctx), req, wait)
	if err != nil {
		return nil, unaryError(ctx, action+" "+c.opts.name(), err)
	}
	if m, ok := any(resp).(interface{ GetStaleEpoch() uint64 }); ok && m.GetStaleEpoch() != 0 {
		return nil, c.staleRing(m.GetStaleEpoch())
	}
	return resp, nil
}

// staleRing returns the error of a call that the node has rejected, because it knows a later epoch.
func (c *Client) staleRing(epoch uint64) error {
	return fmt.Errorf("%s: %w", c.opts.name(), &coord.StaleRingError{Epoch: epoch})
}

// Describe returns the node's identity and disk usage.
func (c *Client) Describe(ctx context.Context) (coord.NodeDescription, error) {
	resp, err := unary(ctx, c, "describe", c.waits(), c.stub.Describe, new(storagepb.DescribeRequest))
	if err != nil {
		return coord.NodeDescription{}, err
	}
	return coord.NodeDescription{
		ID:      resp.Id,
		UUID:    resp.Uuid,
		Zone:    strings.Clone(resp.Zone),
		Version: strings.Clone(resp.Version),
		Supports: coord.ClusterVersions{
			Oldest: coord.ClusterVersion(resp.OldestClusterVersion),
			Newest: coord.ClusterVersion(resp.NewestClusterVersion),
		},
		Keys:             resp.Keys,
		InternalKeys:     resp.InternalKeys,
		Bytes:            resp.Bytes,
		DiskUsedFraction: resp.DiskUsedFraction,
		Space:            coord.DiskSpace{Used: resp.DiskUsed, Free: resp.DiskFree, Reserve: resp.DiskReserve},
		Generation:       resp.Generation,
		Epoch:            resp.Epoch,
		Cluster:          strings.Clone(resp.Cluster),
		Damaged:          ring.Union(convert.Each(resp.Damaged, readSpan), coord.MaxDamagedSpans),
		Stalled:          time.Duration(resp.Stalled),
		LostGeneration:   resp.Forfeited,
		ErasedBefore:     resp.ErasedBefore,
		DiskFull:         resp.DiskFull,
	}, nil
}

// Sizes returns how many bytes the node stores in keyspaces.
func (c *Client) Sizes(ctx context.Context, keyspaces []string) ([]coord.Usage, error) {
	resp, err := unary(ctx, c, "sizes of keyspaces on", c.waits(), c.stub.Sizes,
		&storagepb.SizesRequest{Keyspaces: keyspaces})
	if err != nil {
		return nil, err
	}
	if len(resp.Bytes) != len(keyspaces) {
		return nil, fmt.Errorf("%w: %s sent %d sizes for %d keyspaces",
			coord.ErrReplicaUnavailable, c.opts.name(), len(resp.Bytes), len(keyspaces))
	}
	sizes := make([]coord.Usage, len(keyspaces))
	for i := range sizes {
		if i < len(resp.Overheads) {
			o := resp.Overheads[i]
			sizes[i] = coord.Usage{
				LeasesAndReceipts: o.LeasesAndReceipts, Tombstones: o.Tombstones, Transient: o.Transient,
				Leases: o.Leases, EndedLeases: o.EndedLeases, Stamped: o.Stamped,
			}
		}
		sizes[i].Live = resp.Bytes[i]
	}
	return sizes, nil
}

// Strip makes the node free the bytes of values whose expiry is earlier than the argument before.
func (c *Client) Strip(ctx context.Context, before int64) (more bool, err error) {
	resp, err := unary(ctx, c, "strip expired values on", c.waits(),
		c.stub.Strip, &storagepb.StripRequest{Before: before})
	return resp.GetMore(), err
}

// Checksums returns a checksum of the node's data in each requested token range.
func (c *Client) Checksums(ctx context.Context, req coord.ChecksumRequest) ([]coord.SpanChecksums, error) {
	if len(req.Spans) > coord.MaxChecksumSpans {
		return nil, notSent("checksums of %s: %d spans, want at most %d",
			c.opts.name(), len(req.Spans), coord.MaxChecksumSpans)
	}
	m := &storagepb.ChecksumsRequest{
		Epoch: req.Epoch, Keyspace: req.Keyspace, Spans: convert.Each(req.Spans, spanMessage), Sizes: req.Sizes,
	}
	resp, err := unary(ctx, c, "checksums of", c.waits(), c.stub.Checksums, m)
	if err != nil {
		return nil, err
	}
	checksums, err := readChecksums(resp, len(req.Spans))
	if err != nil {
		return nil, malformed("checksums of %s: %v", c.opts.name(), err)
	}
	return checksums, nil
}

// Floors raises the timestamps that new versions in the given token ranges must exceed, and returns these
// timestamps for all ranges of the node.
func (c *Client) Floors(
	ctx context.Context, epoch, generation uint64, raise []coord.LowWaterMark,
) ([]coord.LowWaterMark, error) {
	resp, err := unary(ctx, c, "low-water marks of", c.waits(), c.stub.Floors, &storagepb.FloorsRequest{
		Epoch: epoch, Generation: generation, Raise: convert.Each(raise, lowWaterMarkMessage),
	})
	if err != nil {
		return nil, err
	}
	marks, err := readLowWaterMarks(resp.LowWaterMarks)
	if err != nil {
		return nil, malformed("low-water marks of %s: %v", c.opts.name(), err)
	}
	return marks, nil
}

// Changes returns which keys have changed, or waits for the next change.
func (c *Client) Changes(ctx context.Context, req coord.ChangesRequest) (coord.ChangesPage, error) {
	if req.Limit < 1 || req.Limit > coord.MaxScanPage {
		return coord.ChangesPage{}, notSent("changes of %s: limit is %d, want 1 to %d",
			c.opts.name(), req.Limit, coord.MaxScanPage)
	}
	resp, err := c.askForChanges(ctx, req.Wait > 0, &storagepb.ChangesRequest{
		Keyspace: req.Keyspace, After: req.After, Limit: uint32(req.Limit), Prefixes: req.Filter,
		WaitMs: uint32(req.Wait.Milliseconds()), Generation: req.Generation, Now: req.Now,
	})
	if err != nil {
		return coord.ChangesPage{}, err
	}
	if resp.Forgotten {
		return coord.ChangesPage{}, fmt.Errorf("changes of %s: %w", c.opts.name(), coord.ErrChangesForgotten)
	}
	page := coord.ChangesPage{
		Next: resp.Next, More: resp.More, Epoch: resp.Epoch, Changes: make([]coord.KeyChange, len(resp.Changes)),
	}
	for i, m := range resp.Changes {
		// A change may be kept for long, and must not hold on to a message with the pages of other keyspaces.
		writer := coord.Writer{ID: strings.Clone(m.WriterId), Incarnation: m.WriterIncarnation}
		page.Changes[i] = coord.KeyChange{
			Key: strings.Clone(m.Key), Version: coord.Ballot{Timestamp: m.Timestamp, Writer: writer}, At: m.At,
		}
	}
	return page, nil
}

// askForChanges sends a request that waits over the stream of polls. The other requests are from single watches that
// begin or catch up. They are unary, so that the many watches of one tenant cannot fill the stream.
func (c *Client) askForChanges(
	ctx context.Context, waits bool, req *storagepb.ChangesRequest,
) (*storagepb.ChangesResponse, error) {
	if !waits {
		return unary(ctx, c, "changes of", c.waits(), c.stub.Changes, req)
	}
	ctx, cancel := context.WithTimeout(ctx, maxUnaryTime)
	defer cancel()
	resp, err := c.polls.poll(ctx, req)
	if err != nil {
		return nil, unaryError(ctx, "changes of "+c.opts.name(), err)
	}
	return resp, nil
}

// Advance raises the counter on the node's disk by which an outdated copy of the disk is recognized.
func (c *Client) Advance(ctx context.Context, known, least uint64) (uint64, error) {
	resp, err := unary(ctx, c, "raise the generation of", failFast, c.stub.Advance,
		&storagepb.AdvanceRequest{Known: known, Least: least})
	return resp.GetGeneration(), err
}

// Clear deletes everything on the node's disk if the disk is an outdated copy: if the disk's counter (see
// Advance) is less than the argument below.
func (c *Client) Clear(ctx context.Context, below uint64, uuid string) (bool, error) {
	resp, err := unary(ctx, c, "clear the disk of", failFast, c.stub.Clear,
		&storagepb.ClearRequest{Below: below, Uuid: uuid})
	return resp.GetCleared(), err
}

// Discard deletes the node's keys in the damaged token ranges within spans, so that the keys can be written again.
func (c *Client) Discard(ctx context.Context, epoch uint64, spans []ring.Span) error {
	_, err := unary(ctx, c, "discard the damaged ranges of", c.waits(), c.stub.Discard,
		&storagepb.DiscardRequest{Epoch: epoch, Spans: convert.Each(spans, spanMessage)})
	return err
}

// Close closes the connections. Calls in flight fail with coord.ErrReplicaUnavailable.
func (c *Client) Close() error {
	c.small.close()
	c.large.close()
	defer c.largeRounds.Wait()
	return c.conn.Close()
}
