//go:build ci || soak

package faults

import (
	"context"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/client"
)

// operations are the calls of the Go client that a round makes in every language.
type operations interface {
	harness.KeyClient
	Increment(context.Context, client.IncrementRequest) (int64, error)
	Commit(context.Context, client.TransactRequest) (client.TransactResult, error)
}

// caller is the client of one language, with its default options.
type caller struct {
	operations
	language string
	addsKeys bool // addsKeys is set if the client gives each write an idempotency key.
}

// caller returns the client of a worker or a burst. Go gets every second one, because it needs the least CPU time.
func (r *round) caller(n int) caller {
	return []caller{r.golang, r.python, r.golang, r.typescript}[n%4]
}

// connect gives all clients the coordinators' addresses, the authority and a token of the tenant "default".
func (r *round) connect() {
	t := r.t
	c := r.cluster
	token := c.Sign("default", 24*time.Hour)
	var grpc, http []string
	for _, s := range r.coordinators() {
		grpc = append(grpc, s.links[0].Address)
		http = append(http, s.links[1].Address)
		options := redis.Options{Addr: s.RedisListen, TLSConfig: c.TLS(), Username: "default", Password: token}
		s.redis = r.connectRedis(options)
		options.MaxRetries = -1
		options.DialerRetries = 1
		options.PoolSize = 2 * burstSize
		s.redisOnce = r.connectRedis(options)
	}
	r.client = harness.Endpoint{T: t, GRPC: strings.Join(grpc, ","), CA: c.CA, Token: token}.Client(client.Options{})
	r.admin = c.Via(strings.Join(grpc, ",")).Client(client.Options{})
	r.golang = caller{operations: r.client, language: "Go"}

	tokenFile := c.Path("default.token")
	must.Succeed(t, os.WriteFile(tokenFile, []byte(token), 0o600))
	start := func(language string, cmd *exec.Cmd) caller {
		d := driven{drivers.Start(t, language, cmd), t}
		_, err := d.call(drivers.Request{Op: "connect", Addresses: http, CA: c.CA, TokenFile: tokenFile})
		must.Succeed(t, err)
		return caller{operations: d, language: language, addsKeys: true}
	}
	r.python = start("Python", drivers.PythonCommand(t, drivers.Python(t, "PAIRDB_TEST_PYTHON"), "blocking"))
	r.typescript = start("TypeScript", exec.Command("node", drivers.Bundle(t, t.TempDir())))
}

func (r *round) connectRedis(options redis.Options) *redis.Client {
	c := redis.NewClient(&options)
	r.t.Cleanup(func() { c.Close() })
	return c
}

// driven makes the operations through a driver. It ignores contexts, because the client has its own timeout.
type driven struct {
	driver *drivers.Driver
	t      *testing.T
}

// call returns a failure as a *client.Error. A client that hangs, or gives no reason, fails the test.
func (d driven) call(req drivers.Request) (reply drivers.Reply, err error) {
	req.Tenant = "default"
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	reply = d.driver.Call(ctx, req)
	if reply.Error == "" {
		return reply, nil
	}
	if reply.Reason == "" {
		d.t.Errorf("%s of the %s client: %s", req.Op, d.driver.Name, reply.Error)
	}
	return reply, &client.Error{
		Code: codes.Unknown, Message: reply.Error, Reason: reply.Reason, Outcome: client.Outcome(reply.Outcome),
	}
}

func (d driven) Read(_ context.Context, req client.ReadRequest) (client.ReadResult, error) {
	reply, err := d.call(drivers.Request{Op: "get", Key: req.Key})
	if err == nil && reply.Version == "" {
		err = client.ErrKeyNotFound
	}
	return client.ReadResult{Value: []byte(reply.Value), Version: reply.Version}, err
}

func (d driven) Write(_ context.Context, req client.WriteRequest) (client.WriteResult, error) {
	op := "put"
	if req.Delete {
		op = "delete"
	}
	version, _ := req.IfVersion.(string)
	reply, err := d.call(drivers.Request{
		Op: op, Key: req.Key, Value: string(req.Value),
		IdempotencyKey: req.IdempotencyKey, IfAbsent: req.IfAbsent, IfVersion: version,
	})
	return client.WriteResult{Version: reply.Version, Duplicate: reply.Duplicate}, err
}

func (d driven) Increment(_ context.Context, req client.IncrementRequest) (int64, error) {
	reply, err := d.call(drivers.Request{Op: "increment", Key: req.Key, IdempotencyKey: req.IdempotencyKey})
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(reply.Value, 10, 64)
}

func (d driven) Commit(_ context.Context, req client.TransactRequest) (result client.TransactResult, err error) {
	var steps []drivers.Step
	for _, step := range req.Then {
		steps = append(steps, drivers.Step{Key: step.Key, Delta: step.Delta})
	}
	reply, err := d.call(drivers.Request{Op: "transact", Steps: steps, IdempotencyKey: req.IdempotencyKey})
	result.Results = make([]client.StepResult, len(reply.Values))
	for i, value := range reply.Values {
		result.Results[i].Value = []byte(value)
	}
	return result, err
}
