//go:build hostile

package hostile

import (
	"context"
	"flag"
	"fmt"
	"math"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
)

var attackTime = flag.Duration("hostile.for", 4*time.Second, "how long each protocol is attacked")

// The coordinator's limits, and the size of the attacks.
const (
	maxConnections = 32
	maxHeldBytes   = 256 << 20

	attackers   = maxConnections * 3 / 2 // connections with a token, and as many without
	uploadBytes = 10 << 20
	largeKeys   = 8
	largeBytes  = 1 << 20
	manyReads   = 256 // on one connection
)

// protocol is how clients use one listener. The methods for attacks send on a connection, read
// nothing, and return when they have sent everything or ctx has ended. Their token may be empty.
type protocol interface {
	signIn(ctx context.Context, conn net.Conn, token string)
	upload(ctx context.Context, conn net.Conn, token string)           // writes uploadBytes
	readEach(ctx context.Context, conn net.Conn, token string)         // asks for manyReads large values
	readAll(ctx context.Context, conn net.Conn, token string)          // does so in few requests
	watch(ctx context.Context, conn net.Conn, token string)            // the large values
	connect(address, token string) (c client, close func(), err error) // as a well-behaved client
}

// client is one connection of the tenant "good". It repeats nothing.
type client interface {
	put(ctx context.Context, key string, value []byte) error
	get(ctx context.Context, key string) ([]byte, error)
}

var protocols = map[string]protocol{"grpc": grpcProtocol{}, "redis": redisProtocol{}, "http": httpProtocol{}}

type attack struct {
	name  string
	send  func(protocol, context.Context, net.Conn, string)
	stall int // after this many bytes the connection sends nothing more
}

var attacks = []attack{
	{"slow connections", protocol.signIn, 10},
	{"idle connections", protocol.signIn, math.MaxInt},
	{"announced bodies", protocol.upload, 1 << 10},
	{"slow uploads", protocol.upload, uploadBytes * 9 / 10},
	{"unread responses", protocol.readEach, math.MaxInt},
	{"huge requests", protocol.readAll, math.MaxInt},
	{"watches", protocol.watch, math.MaxInt},
}

// Clients without a token and one tenant attack each protocol in turn. Another tenant sees no error
// in any protocol, and the coordinator grows by at most 1.5 times max_held_bytes.
func TestHostileClients(t *testing.T) {
	target := startTarget(t)
	idle := target.resident("VmRSS")
	for _, name := range []string{"grpc", "redis", "http"} {
		t.Run(name, func(t *testing.T) {
			for _, a := range attacks {
				requests, slowest := target.withstand(t, name, a, *attackTime/time.Duration(len(attacks)))
				peak := target.resident("VmHWM")
				t.Logf("%-16s  peak so far %3d MiB (%d MiB when idle); the other tenant: %4d requests, the slowest %v",
					a.name, peak>>20, idle>>20, requests, slowest.Round(time.Millisecond))
				if peak-idle > maxHeldBytes*3/2 {
					t.Errorf("%s: the coordinator grew by %d MiB, want at most %d",
						a.name, (peak-idle)>>20, maxHeldBytes*3/2>>20)
				}
			}
			// Otherwise the attacks were too weak, or the limits are invisible.
			for _, reason := range []string{"CONNECTION_LIMIT", "OVERLOADED", "UNAUTHENTICATED"} {
				n := harness.Metric(t, target.Process,
					fmt.Sprintf(`coordinator_rejections_total{protocol=%q,reason=%q}`, name, reason))
				t.Logf("%s: %.0f", reason, n)
			}
		})
	}
	harness.Eventually(t, time.Minute, func() error {
		if held := harness.Metric(t, target.Process, "coordinator_values_held_bytes"); held != 0 {
			return fmt.Errorf("%.0f bytes are held after all clients have left", held)
		}
		return nil
	})
	if err := target.Logged("connections are rejected")(); err != nil {
		t.Error(err)
	}
}

// withstand runs an attack on a protocol, while the tenant "good" uses all protocols.
func (c *target) withstand(
	t *testing.T, name string, a attack, duration time.Duration,
) (requests int, slowest time.Duration) {
	good := c.newCustomer(t)
	defer good.close()
	ctx, stop := context.WithCancel(t.Context())
	var running, connected sync.WaitGroup
	defer running.Wait()
	defer stop()
	for range attackers {
		for _, token := range []string{"", c.token("bad")} {
			connected.Add(1)
			running.Go(func() { a.run(ctx, protocols[name], c.addresses[name], token, sync.OnceFunc(connected.Done)) })
		}
	}
	connected.Wait()
	for end, rounds := time.Now().Add(duration), 0; time.Now().Before(end) || rounds < 2; rounds++ {
		if err := good.round(t.Context()); err != nil {
			t.Errorf("%s: the other tenant: %v", a.name, err)
			break
		}
	}
	return good.requests, good.slowest
}

// reconnect is how long an attacker keeps a connection. It cannot notice that it was closed.
const reconnect = 3 * time.Second

// run attacks with one connection after another, until ctx ends.
func (a attack) run(ctx context.Context, p protocol, address, token string, connected func()) {
	// Attackers have their own host.
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}
	defer connected()
	for ctx.Err() == nil {
		ctx, cancel := context.WithTimeout(ctx, reconnect)
		if conn, err := dialer.DialContext(ctx, "tcp", address); err == nil {
			connected()
			context.AfterFunc(ctx, func() { conn.Close() })
			a.send(p, ctx, &stalling{conn, ctx, a.stall}, token)
		}
		<-ctx.Done()
		cancel()
	}
}

// stalling is a connection that sends only so many bytes.
type stalling struct {
	net.Conn
	ctx  context.Context
	left int
}

func (s *stalling) Write(b []byte) (int, error) {
	n, err := s.Conn.Write(b[:min(len(b), s.left)])
	s.left -= n
	if err == nil && n < len(b) {
		<-s.ctx.Done()
		err = s.ctx.Err()
	}
	return n, err
}

// largeKey names one of the large values of the tenant "bad".
func largeKey(i int) string { return fmt.Sprint("large-", i%largeKeys) }

var uploaded = make([]byte, uploadBytes)
