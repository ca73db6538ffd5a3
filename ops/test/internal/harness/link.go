package harness

import (
	"net"
	"sync"
	"testing"
	"time"
)

// Link is a TCP proxy in front of a server. It keeps its address when the server
// returns at another one, and can break connections, or delay or hold what they carry.
type Link struct {
	Address  string
	listener net.Listener

	mu      sync.Mutex
	server  string // where connections lead
	refuses bool
	delay   time.Duration              // of each piece that is forwarded
	only    func(client net.Addr) bool // the clients that faults affect; nil: all
	clients map[net.Conn]bool          // true if faults affect it
	silence chan struct{}              // nothing is forwarded until it is closed; may be nil
	inspect func()                     // runs before each piece from the server is forwarded; may be nil
}

// StartLink starts a link that leads nowhere until LeadTo is called.
func StartLink(t *testing.T) *Link {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := &Link{Address: listener.Addr().String(), listener: listener, clients: map[net.Conn]bool{}}
	var forwarding sync.WaitGroup
	forwarding.Go(func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return // closed
			}
			forwarding.Go(func() { l.forward(client) })
		}
	})
	t.Cleanup(func() {
		listener.Close()
		l.Only(nil)
		l.Cut()
		forwarding.Wait()
	})
	return l
}

// forward connects a client with the server until either of them closes.
func (l *Link) forward(client net.Conn) {
	defer client.Close()
	l.mu.Lock()
	address := l.server
	refuses := l.refuses
	affected := refuses || l.only == nil || l.only(client.RemoteAddr())
	if !refuses {
		l.clients[client] = affected
	}
	l.mu.Unlock()
	if refuses {
		return
	}
	defer func() {
		l.mu.Lock()
		delete(l.clients, client)
		l.mu.Unlock()
	}()
	server, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer server.Close()
	var back sync.WaitGroup
	back.Go(func() { l.copy(client, server, affected, true) })
	l.copy(server, client, affected, false)
	back.Wait()
}

func (l *Link) copy(to, from net.Conn, affected, responses bool) {
	defer to.Close()
	defer from.Close()
	buffer := make([]byte, 32<<10)
	for {
		n, err := from.Read(buffer)
		l.mu.Lock()
		delay := l.delay
		silence := l.silence
		inspect := l.inspect
		l.mu.Unlock()
		if affected {
			time.Sleep(delay)
			if silence != nil {
				<-silence
			}
			if responses && n > 0 && inspect != nil {
				inspect()
			}
		}
		if _, writeErr := to.Write(buffer[:n]); err != nil || writeErr != nil {
			return
		}
	}
}

// LeadTo sets the server of new connections.
func (l *Link) LeadTo(server string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.server = server
}

// Only limits faults to the clients that match when they connect, except that a cut refuses all
// new connections. Nil removes the limit.
func (l *Link) Only(match func(client net.Addr) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.only = match
}

// Cut breaks all connections and refuses new ones until Mend is called.
func (l *Link) Cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refuses = true
	for client, affected := range l.clients {
		if affected || l.only == nil {
			client.Close()
		}
	}
}

// Mend accepts connections again.
func (l *Link) Mend() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.refuses = false
}

// Slow delays each piece that is forwarded.
func (l *Link) Slow(delay time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.delay = delay
}

// Silence keeps all connections open and accepts new ones, but forwards nothing while during runs.
func (l *Link) Silence(during func()) {
	over := make(chan struct{})
	defer close(over)
	l.mu.Lock()
	l.silence = over
	l.mu.Unlock()
	during()
}

// BeforeResponses calls inspect before each piece from the server is forwarded. If inspect calls Cut, the piece is
// lost. Calls may be concurrent. Nil removes the function.
func (l *Link) BeforeResponses(inspect func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.inspect = inspect
}
