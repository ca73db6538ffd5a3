package goclient

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// nameServer answers all DNS queries with the same addresses.
type nameServer struct {
	conn      net.PacketConn
	mu        sync.Mutex
	addresses [][4]byte
	lookups   atomic.Int64
}

// systemNameServer, if set, takes the place of the machine's DNS servers.
var systemNameServer atomic.Pointer[nameServer]

func dialSystemNameServer(ctx context.Context, network, address string) (net.Conn, error) {
	if s := systemNameServer.Load(); s != nil {
		address = s.conn.LocalAddr().String()
	}
	return new(net.Dialer).DialContext(ctx, network, address)
}

func newNameServer(t *testing.T, last ...byte) *nameServer {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := &nameServer{conn: conn}
	s.set(last...)
	var serving sync.WaitGroup
	serving.Go(s.serve)
	t.Cleanup(func() {
		conn.Close()
		serving.Wait()
	})
	return s
}

// set changes the addresses to 127.0.0.N for each N.
func (s *nameServer) set(last ...byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.addresses = nil
	for _, n := range last {
		s.addresses = append(s.addresses, [4]byte{127, 0, 0, n})
	}
}

func (s *nameServer) serve() {
	buf := make([]byte, 512)
	for {
		n, from, err := s.conn.ReadFrom(buf)
		if err != nil {
			return
		}
		var m dnsmessage.Message
		if m.Unpack(buf[:n]) != nil || len(m.Questions) != 1 {
			continue
		}
		answer := dnsmessage.Message{Header: dnsmessage.Header{ID: m.ID, Response: true}, Questions: m.Questions}
		if q := m.Questions[0]; q.Type == dnsmessage.TypeA {
			s.mu.Lock()
			s.lookups.Add(1)
			for _, a := range s.addresses {
				answer.Answers = append(answer.Answers, dnsmessage.Resource{
					Header: dnsmessage.ResourceHeader{Name: q.Name, Type: q.Type, Class: q.Class},
					Body:   &dnsmessage.AResource{A: a},
				})
			}
			s.mu.Unlock()
		}
		if packed, err := answer.Pack(); err == nil {
			s.conn.WriteTo(packed, from)
		}
	}
}
