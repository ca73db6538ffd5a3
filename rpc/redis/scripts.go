package redis

import (
	"github.com/pairdb/coordinator/rpc/redis/internal/command"
	"github.com/pairdb/coordinator/rpc/redis/internal/command/scripts"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// Scripts returns how many calls of scripts have ended, by outcome.
func (s *Server) Scripts() map[string]uint64 {
	return map[string]uint64{
		"ok": s.scripts.Count(scripts.Succeeded), "error": s.scripts.Count(scripts.Failed),
		"bound_exceeded": s.scripts.Count(scripts.Exceeded), "noscript": s.scripts.Count(scripts.Unknown),
	}
}

var _ scripts.Client = (*connection)(nil)

// Tenant implements scripts.Client.
func (c *connection) Tenant() string { return c.tenant }

// Commands implements scripts.Client.
func (c *connection) Commands() *command.Table { return c.server.commands }

// Memory implements scripts.Client.
func (c *connection) Memory() resp.Memory { return c.memory }

// Block implements scripts.Client.
func (c *connection) Block() *scripts.Request {
	x := &c.transaction
	switch {
	case x.open && x.broken: // A broken block queues nothing, so no limit would bound a shared request.
		return c.server.scripts.NewRequest(c)
	case x.open && x.request == nil:
		x.request = c.server.scripts.NewRequest(c)
	}
	return x.request
}
