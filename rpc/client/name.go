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
	"google.golang.org/grpc/connectivity"

	"github.com/pairdb/coordinator/coord/backoff"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// The backoff between DNS lookups grows from lookupMin to lookupMax while connections
// fail. An operation that finds no working connection shortens the backoff.
const (
	lookupMin = time.Second
	lookupMax = 30 * time.Second
)

const lookupTimeout = 5 * time.Second

// name keeps connections to each address of a DNS name.
//
// The form HOST:PORT begins with connections to the name as a whole, for which gRPC picks an address that responds.
// So the order of Dial's addresses holds, and no operation waits for the lookup of another name.
type name struct {
	client     *Client
	host, port string
	resolver   *net.Resolver
	settings   []grpc.DialOption
	conns      map[netip.Addr][]*conn
	plain      string  // plain is the target if it has the form HOST:PORT.
	whole      []*conn // whole leads to plain, until a lookup finds several addresses.

	redial   *stream.Redial
	stale    stream.Signal         // stale signals that a stream has ended, so the addresses may have changed.
	resolved chan struct{}         // resolved is closed after the first lookup.
	err      atomic.Pointer[error] // err is the result of the last lookup.
}

// follow connects to all addresses of a DNS name, and tracks changes of the addresses until the client is closed.
func (c *Client) follow(t target, settings []grpc.DialOption) error {
	address := t.text
	server := ""
	if t.dns != nil {
		address = strings.TrimPrefix(t.dns.Path, "/")
		server = t.dns.Host
	}
	host, port, _ := net.SplitHostPort(address) // parseTarget has validated the address.
	if c.opts.TLS == nil || c.opts.TLS.ServerName == "" {
		// TLS must verify the certificate against the DNS name, not against the IP address.
		settings = slices.Concat([]grpc.DialOption{grpc.WithAuthority(address)}, settings)
	}
	trial, err := grpc.NewClient("passthrough:///"+address, settings...)
	if err != nil {
		return err
	}
	_ = trial.Close() // This gRPC client was created only to validate the settings, and has not connected.
	n := &name{
		client: c, host: host, port: port, resolver: resolverAt(server), settings: settings,
		conns:    map[netip.Addr][]*conn{},
		redial:   stream.NewRedial(lookupMin, lookupMax),
		stale:    make(stream.Signal, 1),
		resolved: make(chan struct{}),
	}
	if t.named {
		n.plain = t.text
		if n.whole, err = c.connect(t.text, settings, n.stale.Notify); err != nil {
			return err
		}
		c.replace(nil, n.whole)
	}
	c.names = append(c.names, n)
	c.background.Go(n.run)
	return nil
}

// resolverAt returns a resolver that asks the given DNS server, or the system's resolver if server is empty.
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
	if n.whole != nil {
		select {
		case <-n.client.used:
		case <-ctx.Done():
		}
	}
	for first := true; ctx.Err() == nil; first = false {
		began := time.Now()
		err := n.lookup(ctx)
		n.err.Store(&err)
		if first {
			close(n.resolved)
		}
		if err == nil {
			select {
			case <-n.stale:
			case <-time.After(lookupMax):
			case <-ctx.Done():
			}
		}
		n.redial.Pause(ctx, time.Since(began))
	}
}

// lookup resolves the name and updates the connections. A failed lookup changes no connection.
func (n *name) lookup(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	addresses, err := n.resolver.LookupNetIP(ctx, "ip", n.host)
	if err != nil {
		return err
	}
	if n.whole != nil && len(addresses) < 2 {
		return nil
	}

	found := map[netip.Addr]bool{}
	var added, gone []*conn
	for _, a := range addresses {
		a = a.Unmap()
		found[a] = true
		if n.conns[a] != nil {
			continue
		}
		// connect cannot fail, because Client.follow has already validated the dial options.
		n.conns[a], _ = n.client.connect("passthrough:///"+net.JoinHostPort(a.String(), n.port),
			n.settings, n.stale.Notify)
		added = append(added, n.conns[a]...)
	}
	for _, cn := range added {
		cn.name = n.plain
	}
	if n.whole != nil {
		n.split(ctx, added)
		return nil
	}

	for a, conns := range n.conns {
		if !found[a] {
			delete(n.conns, a)
			gone = append(gone, conns...)
		}
	}
	n.client.replace(gone, added)
	n.client.retire(gone)
	return nil
}

// split replaces the connections to the whole name by those to its addresses.
func (n *name) split(ctx context.Context, added []*conn) {
	// The first operation may already have waited for a silent address. No other operation need find it again.
	silent := connectAll(ctx, added)
	avoids := len(silent) > 0 && len(silent) < len(added)
	for _, cn := range silent {
		cn.avoidance.setAvoided(avoids)
	}

	n.client.replace(n.whole, added)
	n.client.retire(n.whole)
	n.whole = nil
	if avoids {
		n.client.monitor.suspect(probe{}) // The monitor ends the avoidance.
	}
}

// connectAll opens connections, and returns those that have neither succeeded nor failed within slowAfter.
func connectAll(ctx context.Context, conns []*conn) (silent []*conn) {
	ctx, cancel := context.WithTimeout(ctx, slowAfter)
	defer cancel()
	for _, cn := range conns {
		cn.cc.Connect()
	}
	for _, cn := range conns {
		cn.cc.WaitForStateChange(ctx, connectivity.Idle)
		if !cn.cc.WaitForStateChange(ctx, connectivity.Connecting) {
			silent = append(silent, cn)
		}
	}
	return silent
}

// retire closes connections that get no new operations, after the operations in flight have ended.
func (c *Client) retire(conns []*conn) {
	if len(conns) == 0 {
		return
	}
	c.background.Go(func() {
		// Watches and waits for a lease last longer than Options.Timeout, but continue on another connection.
		backoff.Sleep(c.ctx, c.opts.Timeout)
		for _, cn := range conns {
			for cn.rpcs.Load() > 0 && c.ctx.Err() == nil { // An RPC of Client.Conn, such as an export, would fail.
				backoff.Sleep(c.ctx, c.opts.Timeout)
			}
			_ = cn.close()
		}
	})
}

// firstConns waits for the first DNS lookup of the coordinators' names if the client has no connections yet.
func (c *Client) firstConns(ctx context.Context, call *call) ([]*conn, *Error) {
	ctx, cancel := context.WithDeadline(ctx, call.due)
	defer cancel()
	var reason string
	for _, n := range c.names {
		n.redial.Need()
		select {
		case <-n.resolved:
		case <-c.ctx.Done():
		case <-ctx.Done():
			return nil, timedOut(call.mutates(), false, ctx.Err())
		}
		if conns := *c.conns.Load(); len(conns) > 0 {
			return conns, nil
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
