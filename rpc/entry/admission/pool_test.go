package admission

import (
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

// client is one end of a pipe, with the address of a host.
type client struct {
	net.Conn
	host byte
}

func (c client) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.IPv4(10, 0, 0, c.host), Port: 1} }

func connect(p *Pool, host byte) *Conn {
	conn, _ := net.Pipe()
	return p.Add(client{conn, host})
}

func isOpen(c *Conn) bool { return c.SetDeadline(time.Time{}) == nil }

func countOpen(all []*Conn) (n int) {
	for _, c := range all {
		if isOpen(c) {
			n++
		}
	}
	return n
}

// claimAll opens connections of a holder until one is rejected.
func claimAll(t *testing.T, p *Pool, holder string) (all []*Conn) {
	t.Helper()
	for {
		c := connect(p, 1)
		if err := c.Acquire(holder); err != nil {
			if !errors.Is(err, ErrConnections) {
				t.Fatal(err)
			}
			c.Close()
			return all
		}
		all = append(all, c)
	}
}

func TestHoldersShareThePlaces(t *testing.T) {
	warnings := 0
	p := New(Options{Places: 12, Warn: func(string, ...any) { warnings++ }})
	a := claimAll(t, p, "a")
	if len(a) != 12 {
		t.Fatalf("a single holder got %d places, want all 12", len(a))
	}
	b := claimAll(t, p, "b")
	c := claimAll(t, p, "c")
	if countOpen(a) != 4 || countOpen(b) != 4 || len(c) != 4 || p.Open() != 12 {
		t.Errorf("three holders have %d, %d and %d of %d connections, want 4 each",
			countOpen(a), countOpen(b), len(c), p.Open())
	}
	if want := uint64(3 + 6 + 4); p.Rejected() != want || warnings != 1 {
		t.Errorf("%d rejections and %d warnings, want %d and 1", p.Rejected(), warnings, want)
	}
	c[0].Close()
	if len(claimAll(t, p, "a")) != 1 {
		t.Error("the place of a closed connection is not free")
	}
}

func TestUnauthenticatedConnectionsMakeRoom(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		p := New(Options{Places: 8})
		placed := connect(p, 1)
		slow := connect(p, 1)
		if err := placed.Acquire("a"); err != nil {
			t.Fatal(err)
		}
		var flood []*Conn
		for range 100 {
			flood = append(flood, connect(p, 2))
			if p.Open() > p.capacity() {
				t.Fatalf("%d connections are open, want at most %d", p.Open(), p.capacity())
			}
		}
		if isOpen(flood[0]) || !isOpen(placed) || !isOpen(slow) {
			t.Error("other connections were closed than the oldest of the flooding host")
		}
		// A client of that host has some time, too.
		near := connect(p, 2)
		closed := make(chan struct{})
		go func() {
			defer close(closed)
			for isOpen(near) {
				connect(p, 2)
			}
		}()
		time.Sleep(minStay - 1)
		synctest.Wait()
		if !isOpen(near) {
			t.Errorf("an unauthenticated connection was closed within %v", minStay)
		}
		<-closed
		if got := len(claimAll(t, p, "a")); got != 7 {
			t.Errorf("a holder got %d more places among unauthenticated connections, want 7", got)
		}
	})
}

func TestUnauthenticatedConnectionsHaveLittleTime(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		counter := new(rejections.Counter)
		p := New(Options{Places: 8, Timeout: time.Second, Protocol: rejections.Redis, Rejections: counter})
		silent := connect(p, 1)
		placed := connect(p, 1)
		former := connect(p, 1)
		if err := errors.Join(placed.Acquire("a"), former.Acquire("a")); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		former.Yield()
		synctest.Wait()
		if isOpen(silent) || !isOpen(former) {
			t.Error("want only the first unauthenticated connection closed")
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if isOpen(former) || !isOpen(placed) || counter.Of(rejections.Redis, rejections.AuthenticationTimeout) != 2 {
			t.Errorf("want both unauthenticated connections closed and counted, got %v", counter.Counts())
		}
	})
}

func TestStreamsUseAShare(t *testing.T) {
	p := New(Options{Places: 100})
	stream := func(holder string) (all []*Conn) {
		for {
			c := connect(p, 1)
			if err := c.Acquire(holder); err != nil {
				t.Fatal(err)
			}
			if err := c.BeginStream(); errors.Is(err, ErrStreams) {
				return all
			}
			all = append(all, c)
		}
	}
	a := stream("a")
	b := stream("b")
	if len(a) != 60 || len(b) != 12 {
		t.Errorf("two holders got %d and %d streams, want 60 and 12", len(a), len(b))
	}
	b[0].EndStream()
	b[1].Close()
	if got := len(stream("b")); got != 2 {
		t.Errorf("%d streams began after two had ended", got)
	}
}
