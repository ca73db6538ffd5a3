package redis

import (
	"sync"

	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/limit"
)

// tooManyClients is the error of Redis for a connection beyond its limit.
const tooManyClients = "ERR max number of clients reached"

// acquire counts the connection against the caller's share of the connection limit, and charges the connection's
// memory to the tenant. If the limit is reached, the connection ends.
func (c *connection) acquire(caller *entry.Caller, tenant string) bool {
	if c.admitted.Acquire(caller.Holder()) != nil {
		c.ending = true
		return false
	}
	c.memory.use(c.session.gate.Limiter().Account(tenant))
	return true
}

// deny rejects commands because of err until the client has sent AUTH. An unauthenticated client gets little
// time and memory. A nil err denies nothing.
func (c *connection) deny(err error) {
	c.denied = err
	if err != nil {
		c.admitted.Yield()
		c.memory.use(limit.Account{})
	}
}

// lapse is like deny, for a token that has become invalid. The client keeps its memory for the little time that is
// left, because the rest of its pipeline must be read to get error replies.
func (c *connection) lapse(err error) {
	c.denied = err
	if err != nil {
		c.admitted.Yield()
	}
}

// anonymous reports whether the client needs a token, and has not shown a valid one.
func (c *connection) anonymous() bool { return c.denied != nil && c.session.caller == nil }

// memory implements resp.Memory by charging the account of the connection's tenant. Without a tenant,
// HasRoom is always false. The methods are safe for concurrent use.
type memory struct {
	mu sync.Mutex
	// account counts memory against the tenant's limit, and is zero if the connection has no tenant.
	account limit.Account
	held    int
}

// use charges the connection's memory, including the bytes already in use, to another tenant's account.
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
