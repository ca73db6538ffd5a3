package redis

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// session makes the requests of one client, in the name of the client's tenant.
type session struct {
	gate     *entry.Gate
	censuses *censuses
	ctx      context.Context // ctx is the context of all operations, and ends with the connection.
	peer     net.Addr
	memory   *memory

	tenant string
	caller *entry.Caller
	// noTenant is set after AUTH for another tenant has failed. Commands on keys are then rejected.
	noTenant bool
	// closed is the reason why the coordinator takes no commands, such as a shutdown, or nil. The reason is not cleared
	// in the middle of a pipeline, because clients repeat a whole pipeline whose first command was rejected.
	closed error
	halt   halt
	debt   int // debt is how many bytes a listing may overdraw, and is 0 unless a running script lists keys.
}

// ID implements entry.Source.
func (s *session) ID() string { return entry.RandomID() }

// Peer implements entry.Source.
func (s *session) Peer() string { return s.peer.String() }

// Protocol implements entry.Source.
func (*session) Protocol() rejections.Protocol { return rejections.Redis }

// loading reports whether the coordinator cannot serve keys yet.
func (s *session) loading() bool {
	return s.closed != nil && !errors.Is(s.closed, coord.ErrShuttingDown)
}

// fail records a command that is rejected with err in the metrics, and returns the failure to send to the client.
func (s *session) fail(err error, readOnly bool) *entry.Failure {
	call := entry.Call{Method: entry.WriteKey, Source: s, Tenant: s.tenant, Caller: s.caller, Began: time.Now()}
	if readOnly {
		call.Method = entry.ReadKey
	}
	return s.gate.Fail(&call, err)
}

// internalError reports the panic of a command, and returns the reply. The command may have changed keys.
func (s *session) internalError(fault error) resp.Reply { return rejection(s.fail(fault, false)) }

// serveCall checks, runs and reports a request that concerns no single key. The result is an error reply, or nil.
func (s *session) serveCall(call *entry.Call, timeout time.Duration, handle func(context.Context) error) *resp.Reply {
	ctx, cancel := context.WithTimeout(s.ctx, timeout)
	defer cancel()
	call.Source = s
	call.Tenant = s.tenant
	call.Caller = s.caller
	failure := s.gate.Serve(ctx, call, entry.Token{}, func(ctx context.Context) error {
		if err := call.Allow(); err != nil {
			return err
		}
		return handle(ctx)
	})
	if failure == nil {
		return nil
	}
	if call.Method == entry.FlushKeys {
		s.halt.note(failure, true, 0)
	}
	return new(rejection(failure))
}

// MayWrite implements scripts.Session.
func (s *session) MayWrite(key string) bool { return s.caller.MayWrite(s.tenant, key) == nil }

// Memory implements scripts.Session.
func (s *session) Memory() resp.Memory { return s.memory }
