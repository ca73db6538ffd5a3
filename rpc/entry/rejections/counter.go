// Package rejections counts the requests and connections that a coordinator has rejected. Many programs ignore error
// replies, so the counts show a user that an application is incompatible. The number of counters is bounded.
package rejections

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
)

// Protocol names a listener of a coordinator.
type Protocol string

// A coordinator has the following listeners.
const (
	GRPC  Protocol = "grpc"
	Redis Protocol = "redis"
	HTTP  Protocol = "http"
	Ops   Protocol = "ops"
)

// Reason is the cause of a rejection: a constant below, or the reason of an API error.
// A Reason never contains client text.
type Reason string

// These reasons reject a request or connection before the request reaches the common checks of package entry.
const (
	ConnectionLimit       Reason = "CONNECTION_LIMIT"       // The listener had max_connections open.
	AuthenticationTimeout Reason = "AUTHENTICATION_TIMEOUT" // A connection sent no valid token in time.
	// The request came from another origin, or for an unknown host name.
	CrossSite      Reason = "CROSS_SITE"
	ProtocolError  Reason = "PROTOCOL_ERROR" // The client did not speak the listener's protocol.
	UnknownCommand Reason = "UNKNOWN_COMMAND"

	// The API's errors use the following reasons too.
	Unauthenticated Reason = "UNAUTHENTICATED"
	Forbidden       Reason = "FORBIDDEN"
	InvalidRequest  Reason = "INVALID_REQUEST"
	Overloaded      Reason = "OVERLOADED"
)

// A Counter keeps at most maxCommands names of unknown commands, each of at most maxCommandName bytes.
const (
	maxCommands    = 64
	maxCommandName = 32
)

// OtherCommands stands for unknown commands whose names are not kept. No real command has this name.
const OtherCommands = "(other)"

// Counter counts rejections. The zero value is ready for use, and safe for concurrent use.
type Counter struct {
	mu       sync.Mutex
	counts   map[cause]uint64
	commands map[string]uint64
}

type cause struct {
	protocol Protocol
	reason   Reason
}

// Add counts a rejected request or connection.
func (c *Counter) Add(p Protocol, r Reason) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.counts == nil {
		c.counts = map[cause]uint64{}
	}
	c.counts[cause{p, r}]++
}

// AddUnknownCommand counts a Redis command that does not exist. The counter keeps a plausible name while there is room,
// but only from a connection that is authenticated or needs no token.
func (c *Counter) AddUnknownCommand(name string, authenticated bool) {
	c.Add(Redis, UnknownCommand)
	if !authenticated || !isCommandName(name) {
		name = OtherCommands
	} else {
		name = strings.ToLower(name)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.commands == nil {
		c.commands = map[string]uint64{}
	}
	if c.commands[name] == 0 && len(c.commands) >= maxCommands {
		name = OtherCommands
	}
	c.commands[strings.Clone(name)]++
}

// isCommandName accepts names like hset, json.get, and client|kill for a subcommand.
func isCommandName(name string) bool {
	return name != "" && len(name) <= maxCommandName && !strings.ContainsFunc(name, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && !strings.ContainsRune("._-|", r)
	})
}

// Count is the number of rejections of one protocol for one reason.
type Count struct {
	Protocol Protocol
	Reason   Reason
	N        uint64
}

// Counts returns the counts that are not 0, ordered by protocol and reason.
func (c *Counter) Counts() []Count {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make([]Count, 0, len(c.counts))
	for k, n := range c.counts {
		all = append(all, Count{k.protocol, k.reason, n})
	}
	slices.SortFunc(all, func(a, b Count) int {
		return cmp.Or(cmp.Compare(a.Protocol, b.Protocol), cmp.Compare(a.Reason, b.Reason))
	})
	return all
}

// Of returns the number of rejections of one protocol for one reason.
func (c *Counter) Of(p Protocol, r Reason) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.counts[cause{p, r}]
}

// Command is how often clients have sent an unknown command.
type Command struct {
	Name string // Name is in lower case, or is OtherCommands.
	N    uint64
}

// UnknownCommands returns the unknown commands, ordered by name.
func (c *Counter) UnknownCommands() []Command {
	c.mu.Lock()
	defer c.mu.Unlock()
	all := make([]Command, 0, len(c.commands))
	for _, name := range slices.Sorted(maps.Keys(c.commands)) {
		all = append(all, Command{name, c.commands[name]})
	}
	return all
}
