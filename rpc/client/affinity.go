package client

import (
	"bytes"
	"cmp"
	"container/list"
	"crypto/sha256"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/connectivity"
)

const (
	// A report of contention holds for followTime, and for the first maxFollowedOfCall keys of its call.
	followTime        = 10 * time.Second
	maxFollowedOfCall = 16
	maxFollowed       = 1024
	maxTokenBytes     = 64
)

// affinity sends the calls on contended keys to one coordinator, the same in all clients, where the calls share their
// round trips. The zero value is ready, and safe for concurrent use.
type affinity struct {
	mu      sync.Mutex
	byKey   map[probe]*list.Element
	reports list.List // reports holds *report values, the oldest first.
}

// report is what a coordinator has last said about a key.
type report struct {
	key   probe
	token string
	until time.Time
	// ranked caches the order of conns for the token.
	conns  *[]*conn
	ranked []*conn
}

// contendedKeys returns the keys for which a call may compete with others.
func (c *call) contendedKeys() []string {
	switch rpc := c.unary.(type) {
	case *commitCall:
		return rpc.keys
	case *portion:
		return []string{rpc.request.Prefix}
	}
	if c.increment != nil || c.condition != nil || c.keepTTL || c.expiresAt != 0 || c.stampMs != 0 {
		return []string{c.key}
	}
	return nil
}

// remember records the token that a call on the keys has received, if any.
func (a *affinity) remember(tenant string, keys []string, token string) {
	if token == "" || len(token) > maxTokenBytes {
		return
	}
	until := time.Now().Add(followTime)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byKey == nil {
		a.byKey = map[probe]*list.Element{}
	}
	for _, name := range keys {
		e := a.byKey[probe{tenant, name}]
		if e == nil {
			key := probe{strings.Clone(tenant), strings.Clone(name)}
			e = a.reports.PushBack(&report{key: key})
			a.byKey[key] = e
		}
		a.reports.MoveToBack(e)
		r := e.Value.(*report)
		r.until = until
		if r.token != token {
			r.token = token
			r.conns = nil
		}
	}
	for len(a.byKey) > maxFollowed {
		delete(a.byKey, a.reports.Remove(a.reports.Front()).(*report).key)
	}
}

// route returns the connections in the order in which a call on the keys tries them, or nil if no key is contended.
func (a *affinity) route(tenant string, keys []string, conns *[]*conn) []*conn {
	if len(keys) == 0 {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	var lowest *report
	for _, name := range keys {
		if e := a.byKey[probe{tenant, name}]; e != nil {
			r := e.Value.(*report)
			if time.Until(r.until) > 0 && (lowest == nil || r.token < lowest.token) {
				lowest = r
			}
		}
	}
	if lowest == nil {
		return nil
	}
	if lowest.conns != conns {
		lowest.conns = conns
		lowest.ranked = slices.Clone(*conns)
		slices.SortStableFunc(lowest.ranked, func(x, y *conn) int {
			return bytes.Compare(y.rank(lowest.token), x.rank(lowest.token))
		})
	}
	return lowest.ranked
}

// rank orders connections by the name that Dial got, and those of one name by their address.
func (cn *conn) rank(token string) []byte {
	return append(score(token, cmp.Or(cn.name, cn.cc.Target())), score(token, cn.cc.Target())...)
}

// score is the rendezvous hash of a gRPC target (Thaler and Ravishankar, 1998). The highest score wins. The host
// counts before the port, so that clients of gRPC and of HTTP choose the same machine.
func score(token, target string) []byte {
	host, port, err := net.SplitHostPort(target[strings.LastIndexByte(target, '/')+1:])
	if err != nil {
		host = target
	}
	name := token + "\n" + strings.ToLower(host)
	ofHost := sha256.Sum256([]byte(name))
	ofPort := sha256.Sum256([]byte(name + ":" + port))
	return append(ofHost[:], ofPort[:]...)
}

// firstWorking returns the first connection from an index on that is neither down nor avoided, or nil.
func firstWorking(route []*conn, from int) *conn {
	for i := range route {
		cn := route[(from+i)%len(route)]
		// Only a stream marks a connection as down, and large transactions use none.
		if cn.down.Load() == nil && !cn.avoidance.avoided() && cn.cc.GetState() != connectivity.TransientFailure {
			return cn
		}
	}
	return nil
}
