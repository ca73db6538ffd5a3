package redis

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord/panics"
	"github.com/pairdb/coordinator/rpc/collection"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admission"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/command/scripts"
)

// Options configure a Server.
type Options struct {
	Gate    *entry.Gate // Gate is required.
	Version string      // Version is the software version that INFO reports.
	// Secure adds TLS to an accepted connection. If Secure is nil, connections are plaintext.
	Secure func(net.Conn) net.Conn
	// MaxConnections is how many authenticated connections may be open at once (default 1000); see package admission.
	MaxConnections int
	// MaxMembers is how many members a hash, a set, a sorted set or a list may have (default 65,536).
	MaxMembers int
	// NoScripts turns off EVAL, EVALSHA and SCRIPT.
	NoScripts bool
}

// Server serves Redis clients. The methods are safe for concurrent use.
type Server struct {
	opts        Options
	connections *admission.Pool
	commands    *command.Table
	started     time.Time
	censuses    censuses
	scripts     *scripts.Runner
	operations  sync.Pool // operations holds *entry.Operation values.
	writers     sync.Pool // writers holds *bufio.Writer values.

	mu      sync.Mutex
	open    map[*connection]struct{}
	stopped bool
	running sync.WaitGroup
	lastID  atomic.Int64
}

// New returns a server that does not accept connections until Serve is called.
func New(opts Options) (*Server, error) {
	if opts.Gate == nil || opts.MaxConnections < 0 || opts.MaxMembers < 0 {
		return nil, errors.New("options for Redis clients: no gate, or a negative limit")
	}
	opts.MaxConnections = cmp.Or(opts.MaxConnections, entry.DefaultMaxConnections)
	opts.MaxMembers = cmp.Or(opts.MaxMembers, collection.MaxMembers)
	runner := scripts.NewRunner(opts.NoScripts)
	s := &Server{
		opts: opts, started: time.Now(), commands: newTable(runner), scripts: runner, open: map[*connection]struct{}{},
		connections: opts.Gate.NewPool(rejections.Redis, opts.MaxConnections, entry.AuthenticationTimeout),
		operations:  sync.Pool{New: func() any { return new(entry.Operation) }},
		writers:     sync.Pool{New: func() any { return bufio.NewWriterSize(nil, 16<<10) }},
	}
	opts.Gate.ObserveTenants(s.tenantChanged)
	return s, nil
}

// tenantChanged keeps the next tenant with an id from running the scripts of the former, or seeing its count of keys.
func (s *Server) tenantChanged(change entry.TenantChange) {
	if change.Reset {
		s.scripts.Forget(change.ID)
		s.censuses.forget(change.ID)
	}
}

// acceptPause is the pause after a connection could not be accepted.
const acceptPause = 50 * time.Millisecond

// Serve accepts connections until the coordinator begins to shut down, and then returns nil.
func (s *Server) Serve(l net.Listener) error {
	ended := make(chan struct{})
	defer close(ended)
	go func() {
		select {
		case <-s.opts.Gate.Traffic.Draining():
			_ = l.Close()
			s.interrupt()
		case <-ended:
		}
	}()
	for {
		conn, err := l.Accept()
		switch {
		case errors.Is(err, net.ErrClosed):
			return nil
		case err != nil:
			// Accept may fail temporarily, for example with too many open files. The listener reports the error.
			time.Sleep(acceptPause)
		default:
			s.accept(s.connections.Add(conn))
		}
	}
}

func (s *Server) accept(conn *admission.Conn) {
	c := &connection{server: s, conn: conn, admitted: conn, memory: new(memory), id: s.lastID.Add(1)}
	c.session = &session{
		gate: s.opts.Gate, censuses: &s.censuses, peer: conn.RemoteAddr(), memory: c.memory, tenant: defaultTenant,
	}
	c.pipelines.between = true
	c.executor = executor{
		session: c.session, operations: &s.operations, round: round{limit: firstRound, ended: make(chan struct{}, 1)},
	}
	if s.opts.Secure != nil {
		c.conn = s.opts.Secure(conn)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		_ = conn.Close() // Nothing was written, so an error does not matter.
		return
	}
	s.open[c] = struct{}{}
	s.running.Go(func() { s.run(c) })
}

func (s *Server) run(c *connection) {
	defer func() {
		s.mu.Lock()
		delete(s.open, c)
		s.mu.Unlock()
		_ = c.conn.Close()
		s.opts.Gate.Traffic.CloseStream()
	}()
	// OpenStream fails during a shutdown, which each command then reports to the client.
	_ = s.opts.Gate.Traffic.OpenStream()
	defer panics.Handle(c.abandon)
	var cancel context.CancelFunc
	c.session.ctx, cancel = context.WithCancel(context.Background())
	defer cancel()
	c.session.caller, c.denied = s.opts.Gate.Authenticate(noToken)
	if c.denied == nil && !c.acquire(c.session.caller, c.session.tenant) {
		_, _ = io.WriteString(c.conn, "-"+tooManyClients+"\r\n") // The timeout of admission.Pool ends a blocked write.
		return
	}
	c.serve()
}

// interrupt makes each connection end after replying to the pipeline that it has begun.
func (s *Server) interrupt() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopped = true
	for c := range s.open {
		c.interrupt()
	}
}

// Stop waits until the connections have ended, which happens once entry.Gate stops accepting requests.
// If ctx ends first, Stop closes the connections.
func (s *Server) Stop(ctx context.Context) error {
	ended := make(chan struct{})
	go func() {
		s.running.Wait()
		close(ended)
	}()
	select {
	case <-ended:
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	left := len(s.open)
	for c := range s.open {
		_ = c.conn.Close()
	}
	s.mu.Unlock()
	if left == 0 {
		return nil
	}
	return fmt.Errorf("stop Redis server: %d connections were cut off: %w", left, ctx.Err())
}

// Connections returns the number of open connections.
func (s *Server) Connections() int { return s.connections.Open() }
