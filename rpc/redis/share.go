package redis

import (
	"sync"

	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/limit"
)

// tooManyClients is the error of Redis for a connection beyond its limit.
const tooManyClients = "ERR max number of clients reached"

// claim gives the connection a place, and the memory of a tenant. If there is no place, the
// connection ends.
func (c *connection) acquire(caller *entry.Caller, tenant string) bool {
	if c.admitted.Acquire(caller.Holder()) != nil {
		c.ending = true
		return false
	}
	c.memory.use(c.server.opts.Gate.Limiter().Account(tenant))
	return true
}

// deny rejects commands because of err until the client has sent AUTH, for which it has little
// time and memory. It does nothing if err is nil.
func (c *connection) deny(err error) {
	if c.denied = err; err != nil {
		c.admitted.Yield()
		c.memory.use(limit.Account{})
	}
}

// memory is the resp.Memory of a connection: the account of its tenant. Without a tenant there is
// no room. It is safe for concurrent use.
type memory struct {
	mu      sync.Mutex
	account limit.Account // zero: none
	held    int
}

// use moves what is held to another account.
func (m *memory) use(account limit.Account) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.count(-m.held)
	m.account = account
	m.count(m.held)
}

func (m *memory) HasRoom(bytes int) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.account != limit.Account{} && m.account.HasRoom(bytes)
}

func (m *memory) Hold(bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.held += bytes
	m.count(bytes)
}

func (m *memory) count(bytes int) {
	if m.account != (limit.Account{}) {
		m.account.Hold(bytes)
	}
}
