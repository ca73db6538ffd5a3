package parity

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/auth"
	goclient "github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

const shortLife = 4 * time.Second

func withShortTokens(t *testing.T, leeway time.Duration, test func(*testing.T, *site)) {
	cluster.InVirtualTime(t, func(t *testing.T) {
		c := newCluster(t, cluster.Config{}, 1)
		test(t, newSite(t, c, c.Engine(), settings{tokens: true, leeway: leeway}))
	})
}

func (s *site) shortToken() string { return s.token(shortLife, cluster.Tenant) }

// expectText compares the printed form of replies.
func (c *redisClient) expectText(replies any, want string) {
	c.site.t.Helper()
	if got := fmt.Sprint(replies); got != want {
		c.site.t.Errorf("got %s, want %s", got, want)
	}
}

const hungUp = "ERR BROKEN: EOF"

func TestRedisConnectionEndsWithItsToken(t *testing.T) {
	withShortTokens(t, 0, func(t *testing.T, s *site) {
		large := strings.Repeat("v", 40<<10)
		for _, command := range [][]string{{"INCR", "n"}, {"SET", "n", large}, {"PING"}, {"RESET"}, {"UNKNOWN"}} {
			c := connectRedis(s, s.shortToken()).(*redisClient)
			c.expectText(c.do("GET", "n"), "<nil>")
			time.Sleep(shortLife)
			c.expectText(c.do(command...), hungUp)
		}
	})
}

func TestRedisConnectionTakesANewTokenAfterTheExpiry(t *testing.T) {
	withShortTokens(t, 0, func(t *testing.T, s *site) {
		c := connectRedis(s, s.shortToken()).(*redisClient)
		for _, login := range [][]string{{"AUTH"}, {"HELLO", "2", "AUTH"}} {
			time.Sleep(shortLife)
			replies := c.pipeline(append(login, cluster.Tenant, s.shortToken()), []string{"ROLE"})
			c.expectText(replies[1], "[master 0 []]")
		}
	})
}

func TestRedisPipelineFinishesWithinTheLeeway(t *testing.T) {
	withShortTokens(t, time.Minute, func(t *testing.T, s *site) {
		token := s.shortToken()
		c := connectRedis(s, token).(*redisClient)
		io.WriteString(c.conn, "INCR n\r\nINC")
		time.Sleep(shortLife)
		io.WriteString(c.conn, "R n\r\n")
		c.expectText([]any{c.reply(), c.reply()}, "[1 2]")
		c.expectText(c.do("INCR", "n"), hungUp)

		// A client whose clock is behind comes back with the same token.
		c = connectRedis(s, token).(*redisClient)
		c.expectText(c.do("INCR", "n"), "3")
	})
}

// sendInParts writes a pipeline for a while without reading, in parts that end between two commands. It returns how
// many errors begin with each word, and counts all other replies as "OK".
func (c *redisClient) sendInParts(part string, duration time.Duration) map[string]int {
	const pause = 100 * time.Millisecond
	parts := int(duration / pause)
	for range parts {
		io.WriteString(c.conn, part)
		time.Sleep(pause)
	}
	words := map[string]int{}
	for range parts {
		word := "OK"
		if err, failed := c.reply().(error); failed {
			word, _, _ = strings.Cut(err.Error(), " ")
		}
		words[word]++
	}
	return words
}

func TestRedisPipelineInPartsIsNotCutOff(t *testing.T) {
	const small = "INCR n\r\n"
	large := "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$50000\r\n" + strings.Repeat("v", 50_000) + "\r\n"
	drain := func(s *site) { s.gate.Traffic.Drain(s.Context()) }
	for name, test := range map[string]struct {
		leeway  time.Duration
		part    string
		event   func(*site)
		refused bool
	}{
		"within the leeway":              {time.Minute, small, func(*site) {}, false},
		"beyond the leeway":              {0, small, func(*site) {}, true},
		"large values beyond the leeway": {0, large, func(*site) {}, true},
		"large values without their key": {time.Minute, large, (*site).replaceKey, true},
		"during a shutdown":              {time.Minute, small, drain, false},
	} {
		t.Run(name, func(t *testing.T) {
			withShortTokens(t, test.leeway, func(t *testing.T, s *site) {
				c := connectRedis(s, s.shortToken()).(*redisClient)
				var event sync.WaitGroup
				defer event.Wait()
				event.Go(func() {
					time.Sleep(shortLife)
					test.event(s)
				})
				words := c.sendInParts(test.part, shortLife+time.Second)
				if (words["NOAUTH"] > 0) != test.refused || words["OK"]+words["NOAUTH"] != 50 {
					t.Errorf("the replies begin with %v", words)
				}
			})
		})
	}
}

// A client that sends each command as soon as it has the last reply would otherwise use up the leeway.
func TestBusyRedisConnectionEndsWithItsTokenWithoutAnError(t *testing.T) {
	withShortTokens(t, time.Minute, func(t *testing.T, s *site) {
		c := connectRedis(s, s.shortToken()).(*redisClient)
		began := time.Now()
		for n := 1; time.Since(began) < 2*shortLife; n++ {
			reply := fmt.Sprint(c.do("INCR", "n"))
			if reply == hungUp {
				return
			}
			c.expectText(reply, fmt.Sprint(n))
			time.Sleep(100 * time.Millisecond)
		}
		t.Error("the connection has outlived its token")
	})
}

// The connection ends while the socket is full of commands. A reset could discard replies that are on their way.
func TestRedisConnectionEndsWithoutAReset(t *testing.T) {
	keys := t.TempDir()
	token, _, err := certs.Sign(keys, certs.Token{Tenants: []string{cluster.Tenant}, TTL: time.Hour})
	must.Succeed(t, err)
	var hours atomic.Int64
	verifier, err := auth.New(auth.Options{
		Keys: []auth.Key{{ID: certs.DevTokenKeyID, Algorithm: certs.TokenAlgorithm, File: keys + "/token.pem"}},
	})
	must.Succeed(t, err)
	verifier.UseClock(func() time.Time { return time.Now().Add(time.Duration(hours.Load()) * time.Hour) })
	gate := frontend.New(nil, entry.Options{Auth: verifier, Starting: func() string { return "starting" }}).Gate
	server, err := newRedisServer(gate, nil, 0)
	must.Succeed(t, err)
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must.Succeed(t, err)
	go server.Serve(listener)
	defer gate.Traffic.Drain(t.Context())

	conn, err := net.Dial("tcp", listener.Addr().String())
	must.Succeed(t, err)
	defer conn.Close()
	// The token expires within the PING, which therefore gets an error, and ends its pipeline.
	replies := bufio.NewReader(conn)
	for _, step := range []struct{ input, reply string }{{"AUTH " + token + "\r\nPI", "+OK"}, {"NG\r\n", "-NOAUTH"}} {
		_, err = io.WriteString(conn, step.input)
		must.Succeed(t, err)
		if reply, err := replies.ReadString('\n'); !strings.HasPrefix(reply, step.reply) {
			t.Fatalf("got %q, %v, want %s", reply, err, step.reply)
		}
		hours.Store(2)
	}

	_, err = io.WriteString(conn, strings.Repeat("ECHO a\r\n", 100_000))
	must.Succeed(t, err)
	if rest, err := io.ReadAll(replies); len(rest) > 0 || err != nil {
		t.Errorf("the connection ends with %.100q, %v", rest, err)
	}
}

var errProviderDown = errors.New("the provider is down")

// tokenSource is a token function with faults.
type tokenSource struct {
	site                *site
	calls               atomic.Int64
	fails, hangs, wrong atomic.Bool
}

func (p *tokenSource) token(context.Context) (string, error) {
	p.calls.Add(1)
	switch {
	case p.hangs.Load():
		<-p.site.t.Context().Done()
		return "", errProviderDown
	case p.fails.Load():
		return "", errProviderDown
	case p.wrong.Load():
		return "wrong", nil
	}
	return p.site.shortToken(), nil
}

func (s *site) inMemory() []grpc.DialOption {
	return []grpc.DialOption{grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
		return s.listeners[rejections.GRPC].DialContext(ctx)
	})}
}

func withTokenFunction(t *testing.T, attempts int, test func(*testing.T, *goclient.Client, *tokenSource)) {
	withShortTokens(t, 0, func(t *testing.T, s *site) {
		p := &tokenSource{site: s}
		c, err := goclient.Dial("127.0.0.1:1", goclient.Options{
			Tenant: cluster.Tenant, TokenFunc: p.token, DialOptions: s.inMemory(),
			Timeout: 3 * time.Second, MaxAttempts: attempts,
		})
		must.Succeed(t, err)
		defer c.Close()
		test(t, c, p)
	})
}

func TestTokenFunctionIsCalledBeforeTheExpiry(t *testing.T) {
	withTokenFunction(t, 1, func(t *testing.T, c *goclient.Client, p *tokenSource) {
		for range 60 {
			p.fails.Store(p.calls.Load() == 1) // The first renewal fails.
			var all sync.WaitGroup
			for i := range 3 {
				all.Go(func() {
					if err := c.Put(t.Context(), fmt.Sprint(i), nil); err != nil {
						t.Error(err)
					}
				})
			}
			all.Wait()
			time.Sleep(shortLife / 20)
		}
		if calls := p.calls.Load(); calls < 6 || calls > 12 {
			t.Errorf("%d calls of the function in the time of three tokens", calls)
		}
	})
}

func TestTokenFunctionIsCalledAheadForAWatch(t *testing.T) {
	withTokenFunction(t, 0, func(t *testing.T, c *goclient.Client, p *tokenSource) {
		for _, err := range c.Watch(t.Context(), goclient.WatchRequest{}) {
			must.Succeed(t, err)
			time.Sleep(shortLife * 2 / 3)
			break
		}
		time.Sleep(2 * shortLife) // An idle client asks for no token.
		if calls := p.calls.Load(); calls != 2 {
			t.Errorf("%d calls of the function, want 2", calls)
		}
	})
}

func TestWaitGoesOnIfItsLastAttemptOutlivesTheToken(t *testing.T) {
	withTokenFunction(t, 1, func(t *testing.T, c *goclient.Client, _ *tokenSource) {
		request := goclient.LeaseRequest{Name: "l", TTL: time.Hour, Wait: true}
		held := must.Value(c.Lease(t.Context(), request))(t)
		released := make(chan error, 1)
		time.AfterFunc(3*shortLife, func() { released <- held.Release() })

		next := must.Value(c.Lease(t.Context(), request))(t)
		must.Succeed(t, <-released)
		must.Succeed(t, next.Release())
	})
}

func TestTokenFunctionFailsTemporarily(t *testing.T) {
	withTokenFunction(t, 0, func(t *testing.T, c *goclient.Client, p *tokenSource) {
		p.fails.Store(true)
		err := c.Put(t.Context(), "k", nil)
		if !errors.Is(err, errProviderDown) || !goclient.Temporary(err) || grpcResult(err).outcome != "not_applied" {
			t.Errorf("without a token: %v", err)
		}
		if calls := p.calls.Load(); calls > 31 {
			t.Errorf("%d calls of the function in 3 s", calls)
		}

		p.hangs.Store(true)
		if err := c.Put(t.Context(), "k", nil); grpcResult(err).outcome != "not_applied" {
			t.Errorf("while the function hangs: %v", err)
		}

		p.hangs.Store(false)
		time.AfterFunc(time.Second, func() { p.fails.Store(false) })
		must.Succeed(t, c.Put(t.Context(), "k", nil))
	})
}

func TestTokenFunctionReplacesARefusedTokenOnce(t *testing.T) {
	withTokenFunction(t, 0, func(t *testing.T, c *goclient.Client, p *tokenSource) {
		p.wrong.Store(true)
		if err := c.Put(t.Context(), "k", nil); !errors.Is(err, goclient.ErrUnauthenticated) || p.calls.Load() != 2 {
			t.Errorf("%v, after %d calls of the function", err, p.calls.Load())
		}
		p.wrong.Store(false)
		must.Succeed(t, c.Put(t.Context(), "k", nil))

		p.site.replaceKey()
		must.Succeed(t, c.Put(t.Context(), "k", nil))

		p.site.replaceKey()
		api := pb.NewCoordinatorServiceClient(c.Conn())
		_, err := api.GetTenant(t.Context(), &pb.GetTenantRequest{TenantId: cluster.Tenant})
		must.Succeed(t, err)
	})
}

func TestFixedTokenAvoidsACoordinatorWithoutItsKey(t *testing.T) {
	cluster.InVirtualTime(t, func(t *testing.T) {
		nodes := newCluster(t, cluster.Config{}, 1)
		sites := map[string]*site{
			"127.0.0.1:1": newSite(t, nodes, nodes.Engine(), settings{tokens: true}),
			"127.0.0.1:2": newSite(t, nodes, nodes.Engine(), settings{tokens: true}),
		}
		dialer := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
			return sites[address].listeners[rejections.GRPC].DialContext(ctx)
		})
		c, err := goclient.Dial("127.0.0.1:1,127.0.0.1:2", goclient.Options{
			Tenant: cluster.Tenant, Token: sites["127.0.0.1:1"].token(time.Hour, cluster.Tenant),
			Connections: 1, DialOptions: []grpc.DialOption{dialer},
		})
		must.Succeed(t, err)
		defer c.Close()

		failed := 0
		for range 10 {
			if err := c.Put(t.Context(), "k", nil); err != nil {
				failed++
			}
		}
		if failed > 1 {
			t.Errorf("%d of 10 writes have failed, want at most 1", failed)
		}
	})
}

func TestTokenFunctionKeepsWatchesLeasesAndWaits(t *testing.T) {
	withTokenFunction(t, 0, func(t *testing.T, c *goclient.Client, p *tokenSource) {
		request := goclient.LeaseRequest{Name: "lease", TTL: 30 * time.Second, Wait: true}
		held, err := c.Lease(t.Context(), request)
		must.Succeed(t, err)
		ended := make(chan error, 2)
		go func() {
			_, err := c.Lease(t.Context(), request)
			ended <- err
		}()
		go func() {
			for update, err := range c.Watch(t.Context(), goclient.WatchRequest{Prefix: "last"}) {
				if err != nil || len(update.Changes) > 0 {
					ended <- err
					return
				}
			}
		}()

		for _, fails := range []bool{false, true, false} {
			p.fails.Store(fails)
			time.Sleep(3 * shortLife)
		}

		must.Succeed(t, held.Err())
		must.Succeed(t, held.Release())
		must.Succeed(t, c.Put(t.Context(), "last", nil))
		must.Succeed(t, errors.Join(<-ended, <-ended))
	})
}

// A stream of the command line, such as a backup's export, goes on for as long as its token file is renewed.
func TestStreamResumesWithARenewedTokenFile(t *testing.T) {
	withShortTokens(t, 0, func(t *testing.T, s *site) {
		file := filepath.Join(t.TempDir(), "token")
		renew := func() { must.Succeed(t, os.WriteFile(file, []byte(s.shortToken()), 0o600)) }
		renew()
		endpoint := remote.Endpoint{Addr: "127.0.0.1:1", TokenFile: file, DialOptions: s.inMemory()}
		conn, err := endpoint.Dial()
		must.Succeed(t, err)
		defer conn.Close()

		streams := 0
		err = conn.Resume(t.Context(), remote.Transient, func() (progressed bool, err error) {
			streams++
			watch, err := conn.WatchKeys(t.Context(), &pb.WatchKeysRequest{TenantId: cluster.Tenant})
			for err == nil {
				_, err = watch.Recv()
				progressed = progressed || err == nil
			}
			if streams <= 2 {
				renew()
			}
			return progressed, err
		})
		if streams != 4 || remote.Reason(err) != "UNAUTHENTICATED" {
			t.Errorf("%d streams with three tokens, and then %v", streams, err)
		}
	})
}
