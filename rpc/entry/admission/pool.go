// Package admission decides which connections a listener keeps, in the same way for all protocols.
//
// A listener has a fixed number of places for connections. A new connection is unauthenticated, and takes a place when
// the protocol knows the holder, which is the tenant of the token. Unauthenticated connections never block a place:
// they use free places and a few spare places, and are closed to make room for newer connections. One holder may take
// all places. That holder then loses a place for each connection of a holder with fewer, until both have equally many.
//
// For example, with 100 places that tenant A has taken, tenant B still gets up to 50.
package admission

import (
	"cmp"
	"container/list"
	"fmt"
	"net"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// The methods of Conn return these errors, which wrap coord.ErrOverloaded.
var (
	ErrConnections = fmt.Errorf("%w: too many connections are open", coord.ErrOverloaded)
	ErrStreams     = fmt.Errorf("%w: too many connections are used by watches and waits for leases",
		coord.ErrOverloaded)
)

const (
	// minStay is how long a new connection is safe from eviction, so that a client's token can arrive during a flood.
	minStay = 100 * time.Millisecond
	// logEvery is the least time between two warnings of a pool.
	logEvery = 10 * time.Second
)

// Anonymous is the name under which all connections that need no token are counted. No tenant has this id.
const Anonymous = ":"

// Options configure a Pool.
type Options struct {
	Places int // Places limits the authenticated connections, and must be at least 1.
	// Timeout is how long a connection may stay unauthenticated. 0 means until the pool needs the room.
	Timeout time.Duration

	Protocol   rejections.Protocol
	Rejections *rejections.Counter // Rejections may be nil.
	// Warn logs a message with pairs of names and values. Warn may be nil.
	Warn func(message string, pairs ...any)
}

// Pool holds the connections of one listener. A Pool is safe for concurrent use.
type Pool struct {
	opts    Options
	warning rate.Sometimes

	mu              sync.Mutex
	holders         groups // holders groups the authenticated connections by owner, usually a tenant.
	unauthenticated groups // unauthenticated groups the other connections by the client's host.
	streams         int
}

// New returns an empty pool.
func New(opts Options) *Pool {
	opts.Rejections = cmp.Or(opts.Rejections, new(rejections.Counter))
	return &Pool{opts: opts, warning: rate.Sometimes{Interval: logEvery}}
}

// Open returns the number of open connections, including unauthenticated connections.
func (p *Pool) Open() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.holders.size + p.unauthenticated.size
}

// Rejected returns how many connections were rejected or closed because of the limit.
func (p *Pool) Rejected() uint64 {
	return p.opts.Rejections.Of(p.opts.Protocol, rejections.ConnectionLimit)
}

// CloseAll closes all connections that are open.
func (p *Pool) CloseAll() {
	var open []*Conn
	p.mu.Lock()
	for _, all := range []*groups{&p.holders, &p.unauthenticated} {
		for _, g := range all.named {
			for e := g.Front(); e != nil; e = e.Next() {
				open = append(open, e.Value.(*Conn))
			}
		}
	}
	p.mu.Unlock()
	for _, c := range open {
		_ = c.Close() // The client may already have closed the connection.
	}
}

// capacity returns how many connections may be open, including some extra room for unauthenticated connections.
func (p *Pool) capacity() int { return p.opts.Places + max(p.opts.Places/8, 4) }

// Add adds an unauthenticated connection. A full pool first closes the oldest unauthenticated connection of the host
// that has the most such connections, and may wait up to minStay to do so. The listener must not accept meanwhile, or a
// burst could take all file descriptors.
func (p *Pool) Add(conn net.Conn) *Conn {
	c := &Conn{Conn: conn, pool: p, host: hostOf(conn.RemoteAddr())}
	p.mu.Lock()
	for p.holders.size+p.unauthenticated.size >= p.capacity() {
		oldest := p.unauthenticated.largest().Front().Value.(*Conn)
		wait := minStay - time.Since(oldest.since)
		if wait <= 0 {
			oldest.leave()
		}
		p.mu.Unlock()
		if wait <= 0 {
			oldest.evict(rejections.ConnectionLimit)
		} else {
			// Sleep in short steps, because another connection may close and make room before the wait is over.
			time.Sleep(min(wait, minStay/10))
		}
		p.mu.Lock()
	}
	c.addUnauthenticated()
	p.mu.Unlock()
	return c
}

func hostOf(addr net.Addr) string {
	host, _, _ := net.SplitHostPort(addr.String()) // All addresses without a port count as one host.
	return host
}

// Listener returns a listener that adds each accepted connection to the pool, and returns the connection as a *Conn.
func (p *Pool) Listener(l net.Listener) net.Listener { return &listener{l, p} }

type listener struct {
	net.Listener
	pool *Pool
}

func (l *listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.pool.Add(conn), nil
}

// report counts and logs a rejection.
func (p *Pool) report(c *Conn, reason rejections.Reason) {
	p.opts.Rejections.Add(p.opts.Protocol, reason)
	if p.opts.Warn != nil {
		p.warning.Do(func() {
			p.opts.Warn("connections are rejected", "protocol", string(p.opts.Protocol), "reason", string(reason),
				"peer", c.RemoteAddr().String(), "max_connections", p.opts.Places)
		})
	}
}

// group lists the connections of one owner, such as a tenant, or of one client host, oldest first.
type group struct {
	list.List
	name    string
	streams int
}

// groups holds connections, grouped by owner or by client host. No group is empty.
type groups struct {
	named map[string]*group
	size  int // size counts the connections in all groups.
}

func (g *groups) add(name string, c *Conn) {
	if g.named == nil {
		g.named = map[string]*group{}
	}
	c.group = g.named[name]
	if c.group == nil {
		c.group = &group{name: name}
		g.named[name] = c.group
	}
	c.element = c.group.PushBack(c)
	g.size++
}

func (g *groups) remove(c *Conn) {
	c.group.Remove(c.element)
	if c.group.Len() == 0 {
		delete(g.named, c.group.name)
	}
	c.group = nil
	c.element = nil
	g.size--
}

func (g *groups) sizeOf(name string) int {
	if found := g.named[name]; found != nil {
		return found.Len()
	}
	return 0
}

// largest returns the group with the most connections. The group with the oldest connection wins a tie.
func (g *groups) largest() (largest *group) {
	for _, next := range g.named {
		if largest == nil || next.Len() > largest.Len() ||
			(next.Len() == largest.Len() && next.since().Before(largest.since())) {
			largest = next
		}
	}
	return largest
}

func (g *group) since() time.Time { return g.Front().Value.(*Conn).since }
