package storage

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/codec"
	"google.golang.org/grpc"
)

// steady is a replica that holds one version, and answers at once.
type steady struct {
	coord.Replica
	held coord.Version
}

func (*steady) Heartbeat() coord.Heartbeat {
	return coord.Heartbeat{Incarnation: 1, Clock: time.Second}
}

func (r *steady) Do(c *coord.Call) {
	c.Held = r.held
	if c.Kind != coord.CallRead {
		c.Held.Value = nil
	}
	c.Finish(nil)
}

// forgetful is a caller that does nothing with a response.
type forgetful struct{}

func (forgetful) Done(*coord.Call) {}

// repeated is a stream that receives the same message again and again.
type repeated struct {
	grpc.ServerStream
	raw  []byte
	left int
	out  []byte // the last message that was sent
}

func (*repeated) Context() context.Context { return context.Background() }

func (s *repeated) RecvMsg(m any) error {
	if s.left == 0 {
		return io.EOF
	}
	s.left--
	return m.(*codec.Inbound).Message.UnmarshalVTUnsafe(s.raw)
}

func (s *repeated) SendMsg(m any) error {
	s.out = marshalled(m.(codec.Message), s.out)
	return nil
}

// marshalled is m as bytes, in the memory of out where there is enough.
func marshalled(m codec.Message, out []byte) []byte {
	size := m.SizeVT()
	if cap(out) < size {
		out = make([]byte, size)
	}
	out = out[:size]
	if _, err := m.MarshalToSizedBufferVT(out); err != nil {
		panic(err)
	}
	return out
}

// budgetCalls are calls of a kind.
func budgetCalls(kind coord.CallKind, n int) []*coord.Call {
	calls := make([]*coord.Call, n)
	for i := range calls {
		key := fmt.Sprint("some-key-", i)
		calls[i] = &coord.Call{
			Kind: kind, Intent: coord.IntentWrite, Keyspace: "t", Key: key, Token: plainToken("t", key),
			Deadline: time.Now().Add(time.Hour), Caller: forgetful{},
		}
		if kind == coord.CallApply {
			calls[i].Version = version(1, make([]byte, 100))
		}
	}
	return calls
}

// testLink returns a link without a connection.
func testLink() *link {
	l := &link{
		opts:     &Options{},
		clock:    new(nodeClock),
		limits:   linkLimits{calls: 4096, bytes: 16 << 20, inFlight: 4096},
		wake:     make(chan struct{}, 1),
		expiring: true,
	}
	return l
}
