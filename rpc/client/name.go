package client

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// The pauses between DNS lookups grow from lookupMin to lookupMax while connections
// fail. Operations that find no connection shorten them.
const (
	lookupMin = time.Second
	lookupMax = 30 * time.Second
)

// lookupTimeout limits how long a lookup may take.
const lookupTimeout = 5 * time.Second

// name keeps lanes to each address of a DNS name.
type name struct {
	client     *Client
	host, port string
	resolver   *net.Resolver
	settings   []grpc.DialOption
	lanes      map[netip.Addr][]*lane

	redial *stream.Redial
	stale  chan struct{}         // holds a token when the addresses may have changed
	looked chan struct{}         // closed after the first lookup
	err    atomic.Pointer[error] // of the last lookup
}

// follow uses the addresses of a name until the client is closed.
func (c *Client) follow(t target, settings []grpc.DialOption) error {
	address := strings.TrimPrefix(t.dns.Path, "/")
	host, port, _ := net.SplitHostPort(address) // parseTarget has checked it
	if c.opts.TLS == nil || c.opts.TLS.ServerName == "" {
		// Certificates are for the name.
		settings = slices.Concat([]grpc.DialOption{grpc.WithAuthority(address)}, settings)
	}
	trial, err := grpc.NewClient("passthrough:///"+address, settings...)
	if err != nil {
		return err
	}
	_ = trial.Close() // it has not connected
	n := &name{
		client: c, host: host, port: port, resolver: resolverAt(t.dns.Host), settings: settings,
		lanes:  map[netip.Addr][]*lane{},
		redial: stream.NewRedial(lookupMin, lookupMax),
		stale:  make(chan struct{}, 1),
		looked: make(chan struct{}),
	}
	c.names = append(c.names, n)
	c.background.Go(n.run)
	return nil
}

// resolverAt returns a resolver that asks a DNS server, or the system's if there is none.
func resolverAt(server string) *net.Resolver {
	if server == "" {
		return net.DefaultResolver
	}
	if _, _, err := net.SplitHostPort(server); err != nil {
		server = net.JoinHostPort(strings.Trim(server, "[]"), "53")
	}
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server)
	}}
}

func (n *name) run() {
	ctx := n.client.ctx
	for first := true; ctx.Err() == nil; first = false {
		began := time.Now()
		err := n.lookup(ctx)
		n.err.Store(&err)
		if first {
			close(n.looked)
		}
		if err == nil {
			select {
			case <-n.stale:
			case <-ctx.Done():
			}
		}
		n.redial.Pause(ctx, time.Since(began))
	}
}

// lookup updates the lanes. If it fails, they stay as they are.
func (n *name) lookup(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	addresses, err := n.resolver.LookupNetIP(ctx, "ip", n.host)
	if err != nil {
		return err
	}
	found := map[netip.Addr]bool{}
	var added, gone []*lane
	for _, a := range addresses {
		a = a.Unmap()
		found[a] = true
		if n.lanes[a] != nil {
			continue
		}
		// It cannot fail, because follow has tried the settings.
		n.lanes[a], _ = n.client.connect("passthrough:///"+net.JoinHostPort(a.String(), n.port), n.settings, n.changed)
		added = append(added, n.lanes[a]...)
	}
	for a, lanes := range n.lanes {
		if !found[a] {
			delete(n.lanes, a)
			gone = append(gone, lanes...)
		}
	}
	n.client.replace(gone, added)
	n.client.retire(gone)
	return nil
}

// changed reports that a connection has ended, perhaps because its address changes.
func (n *name) changed() {
	select {
	case n.stale <- struct{}{}:
	default:
	}
}

// retire closes lanes that are not used for new operations, when those in flight have
// ended.
func (c *Client) retire(lanes []*lane) {
	if len(lanes) == 0 {
		return
	}
	c.background.Go(func() {
		_ = sleep(c.ctx, c.opts.Timeout) // the time limit of all operations
		for _, l := range lanes {
			_ = l.close()
		}
	})
}

// firstLanes waits for the first lookup of a name if there are no lanes yet.
func (c *Client) firstLanes(ctx context.Context, call *call) ([]*lane, *Error) {
	ctx, cancel := context.WithDeadline(ctx, call.due)
	defer cancel()
	var reason string
	for _, n := range c.names {
		n.redial.Need()
		select {
		case <-n.looked:
		case <-c.ctx.Done():
		case <-ctx.Done():
			return nil, overdue(call.mutates(), false, ctx.Err())
		}
		if lanes := *c.lanes.Load(); len(lanes) > 0 {
			return lanes, nil
		}
		if err := n.err.Load(); err != nil && *err != nil {
			reason = (*err).Error()
		}
	}
	if c.ctx.Err() != nil {
		return nil, closed(call.mutates(), false)
	}
	return nil, lost(call.mutates(), false, "no address of a coordinator: "+reason)
}
