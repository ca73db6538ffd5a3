package operations_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	"github.com/pairdb/coordinator/rpc/auth"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/admin"
	"github.com/pairdb/coordinator/rpc/entry/lease"
	"github.com/pairdb/coordinator/rpc/entry/listing"
	"github.com/pairdb/coordinator/rpc/entry/rejections"
)

const tokenSecret = "a secret that is long enough to sign"

// writeTimeout lets a request wait while its tenant is deleted and created again.
const writeTimeout = 9 * time.Second

// guarded is a coordinator whose requests need tokens. Another coordinator makes the changes.
type guarded struct {
	world
	co    *cluster.Coordinator
	parts *entry.Engine
	gate  *entry.Gate
	admin *admin.Service
}

func needTokens(o *engine.Options) { o.Tokens = true }

func runGuarded(t *testing.T, test func(guarded), options ...option) {
	inWorld(t, cluster.Config{Latency: 100 * time.Microsecond}, func(w world) {
		w.found()
		options := append(options, needTokens, func(o *engine.Options) { o.WriteTimeout = writeTimeout })
		g := guarded{world: w, co: w.start(options...)}
		file := filepath.Join(w.t.TempDir(), "secret")
		w.Must(os.WriteFile(file, []byte(tokenSecret), 0o600))
		verifier, err := auth.New(auth.Options{Keys: []auth.Key{{ID: "only", Algorithm: "HS256", File: file}}})
		w.Must(err)
		verifier.Obey(g.co.Engine().Cluster.Revocations())

		front := frontend.New(g.co.Engine(), entry.Options{Auth: verifier, WriteTimeout: writeTimeout})
		g.parts = front.Parts
		g.gate = front.Gate
		g.admin = front.Admin
		time.Sleep(2500 * time.Millisecond) // The coordinator has polled the nodes, and is between two polls.
		test(g)
	})
}

// token issues a token of the subject "former".
func (g guarded) token(claim string, values ...string) entry.Token {
	token := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{
		"sub": "former", "iat": time.Now().Unix(), "exp": time.Now().Add(time.Hour).Unix(), claim: values,
	})
	token.Header["kid"] = "only"
	text, err := token.SignedString([]byte(tokenSecret))
	g.Must(err)
	return entry.Token{Text: text}
}

// customer returns a token that stays valid for another tenant when it loses cluster.Tenant.
func (g guarded) customer() entry.Token { return g.token("tenant_id", cluster.Tenant, "other") }

func (g guarded) revokeSubject() {
	_, _, err := g.Engine().Cluster.Revocations().Revoke(g.Context(), coord.Revocation{Subject: "former"})
	g.Must(err)
}

// handOver gives the id of cluster.Tenant to a new customer, who writes the key "k".
func (g guarded) handOver() {
	s := administer(g.Cluster)
	_, err := s.DeleteTenant(g.Context(), &pb.DeleteTenantRequest{TenantId: cluster.Tenant})
	g.Must(err)
	_, err = s.CreateTenant(g.Context(), &pb.CreateTenantRequest{TenantId: cluster.Tenant})
	g.Must(err)
	_, err = g.Engine().KV.Write(g.Context(), coord.Free{}, coord.WriteRequest{
		Tenant: cluster.Tenant, Key: "k", Value: []byte("new"), Level: coord.All,
	})
	g.Must(err)
}

// wantUntouched fails unless the new customer's keyspace has only what handOver has written.
func (g guarded) wantUntouched() {
	time.Sleep(time.Second)
	for _, n := range g.Nodes() {
		for _, item := range n.Contents() {
			at := item.Position
			if at.Keyspace != cluster.Tenant && at.Key != "k" && !coord.IsRecordKey(at.Key) {
				g.Errorf("%s has the key %q in the new tenant", n.ID, at.Key)
			}
		}
	}
}

func (g guarded) reach(reach cluster.Reach, nodes ...*cluster.Node) {
	for _, n := range nodes {
		g.co.Route(n).Set(reach)
	}
}

func (g guarded) cutOff(reach cluster.Reach) {
	g.co.Metadata.Set(reach)
	g.reach(reach, g.Nodes()...)
}

// request is a client's call of a method.
type request struct {
	method string
	handle func(context.Context, guarded) error
}

type source struct{}

func (source) ID() string                    { return "request" }
func (source) Peer() string                  { return "client" }
func (source) Protocol() rejections.Protocol { return rejections.HTTP }

// serve runs a request as a protocol does, and returns the error of its handler or of the Gate.
func (g guarded) serve(token entry.Token, r request) error {
	call := &entry.Call{Method: entry.MethodNamed(r.method), Source: source{}, Tenant: cluster.Tenant}
	g.gate.Serve(g.Context(), call, token, func(ctx context.Context) error {
		if err := call.Allow(); err != nil {
			return err
		}
		return r.handle(ctx, g)
	})
	return call.Err
}

type ended chan struct{}

func (e ended) Ended() { close(e) }

func planted() *entry.KeyRequest {
	return &entry.KeyRequest{Tenant: cluster.Tenant, Key: "planted", Value: []byte("1")}
}

var requests = map[string]request{
	"read": {"ReadKeyValue", func(ctx context.Context, g guarded) error {
		_, err := g.gate.Read(ctx, &entry.KeyRequest{Tenant: cluster.Tenant, Key: "k", Consistency: "one"})
		return err
	}},
	"write": {"WriteKeyValue", func(ctx context.Context, g guarded) error {
		_, err := g.gate.Write(ctx, planted())
		return err
	}},
	"write in a stream": {"BatchWrite", func(ctx context.Context, g guarded) error {
		o := &entry.Operation{Call: entry.Call{Caller: entry.CallOf(ctx).Caller, Source: source{}, Began: time.Now()}}
		done := make(ended)
		g.gate.StartWrite(context.Background(), o, planted(), "", done)
		<-done
		return o.Err
	}},
	"increment": {"IncrementKeyValue", func(ctx context.Context, g guarded) error {
		_, _, err := g.gate.Increment(ctx, &entry.KeyRequest{Tenant: cluster.Tenant, Key: "planted"},
			&entry.Increment{Delta: 1})
		return err
	}},
	"transaction": {"Transact", func(ctx context.Context, g guarded) error {
		_, err := g.gate.Transact(ctx, &entry.Transaction{TransactionRequest: coord.TransactionRequest{
			Tenant: cluster.Tenant, Writes: []string{"planted"},
			Run: func(coord.ReadView) (map[string]coord.Mutation, any, error) {
				return map[string]coord.Mutation{"planted": {Kind: coord.MutationSet, Value: []byte("1")}}, nil, nil
			},
		}})
		return err
	}},
	"lease": {"AcquireLease", func(ctx context.Context, g guarded) error {
		// The attempts of a waiter outlive the request's context.
		_, err := g.gate.Leases.Acquire(context.WithoutCancel(ctx), &lease.Request{Tenant: cluster.Tenant, Name: "l"})
		return err
	}},
	"listing": {"ListKeys", func(ctx context.Context, g guarded) error {
		_, _, err := g.gate.Listings.Page(ctx, listing.Range{Tenant: cluster.Tenant}, 10)
		return err
	}},
	"watch": {"WatchKeys", func(ctx context.Context, g guarded) error {
		return g.gate.Watch(ctx, &pb.WatchKeysRequest{TenantId: cluster.Tenant}, func(*pb.WatchKeysResponse) error {
			return errors.New("the watch has sent an update")
		})
	}},
	"limits": {"GetTenantLimits", func(ctx context.Context, g guarded) error {
		_, err := g.admin.GetTenantLimits(ctx, &pb.GetTenantLimitsRequest{TenantId: cluster.Tenant})
		return err
	}},
}

var explain = request{"Explain", func(ctx context.Context, g guarded) error {
	_, err := g.admin.Explain(ctx, &pb.ExplainRequest{TenantId: cluster.Tenant, Key: "k"})
	return err
}}

// The coordinator has missed the revocation, but its lease lasts, and it can load the new tenant.
func TestGuard_RevocationsAreAsNewAsTheTenant(t *testing.T) {
	for name, r := range requests {
		t.Run(name, func(t *testing.T) {
			runGuarded(t, func(g guarded) {
				token := g.customer()
				g.cutOff(cluster.Silent)
				g.handOver()
				g.cutOff(cluster.Up)
				if err := g.serve(token, r); !errors.Is(err, auth.ErrRevoked) {
					g.Errorf("the former customer gets %v", err)
				}
				g.wantUntouched()
				g.Must(g.serve(g.customer(), requests["read"]))
			})
		})
	}
}

func TestGuard_RevokedAdministratorDoesNotReachALaterTenant(t *testing.T) {
	runGuarded(t, func(g guarded) {
		token := g.token("roles", auth.AdminRole)
		g.cutOff(cluster.Silent)
		g.revokeSubject()
		g.handOver()
		g.cutOff(cluster.Up)

		var err error
		console := entry.OperatorRequest{Name: "console", Role: auth.AdminRole, Token: token, Source: source{}}
		failure := g.gate.ServeOperator(g.Context(), console, func(ctx context.Context) {
			_, err = g.co.Engine().Locks.Read(ctx, coord.Free{},
				coord.ReadRequest{Tenant: cluster.Tenant, Key: "k"})
		})
		if failure != nil || !errors.Is(err, auth.ErrRevoked) {
			g.Errorf("the console's read gets %v, and its token %v", err, failure)
		}
	})
}

func TestGuard_RoleOutlastsARevokedTenant(t *testing.T) {
	runGuarded(t, func(g guarded) {
		token := jwt.NewWithClaims(jwt.SigningMethodHS256, jwt.MapClaims{
			"exp": time.Now().Add(time.Hour).Unix(), "roles": auth.AdminRole,
			"tenant_id": []string{cluster.Tenant, "other"},
		})
		text, err := token.SignedString([]byte(tokenSecret))
		g.Must(err)
		g.handOver()
		g.Must(g.serve(entry.Token{Text: text}, explain))
		g.Must(g.serve(entry.Token{Text: text}, requests["limits"]))
	})
}

// The first request waits for a quorum, and the second waits behind it while the tenant is replaced.
func TestGuard_QueuedRequestOfARevokedTokenDoesNotReachTheNewTenant(t *testing.T) {
	for _, name := range []string{"increment", "transaction", "lease"} {
		t.Run(name, func(t *testing.T) {
			runGuarded(t, func(g guarded) {
				token := g.customer()
				g.Must(g.serve(token, requests["read"]))
				g.reach(cluster.Silent, g.Nodes()[1:]...)
				var clients sync.WaitGroup
				for range 2 {
					// Either request may still change the former tenant.
					clients.Go(func() { _ = g.serve(token, requests[name]) })
				}
				g.handOver()
				g.Must(g.serve(g.customer(), requests["read"]))
				g.reach(cluster.Up, g.Nodes()...)
				clients.Wait()
				g.wantUntouched()
			})
		})
	}
}

func TestGuard_IdempotencyRecordStaysOutOfTheTenantAfterARevokedOne(t *testing.T) {
	runGuarded(t, func(g guarded) {
		g.handOver()
		former := coord.IdempotentRequest{Tenant: cluster.Tenant, Key: "k", IdempotencyKey: "once"}
		_, err := g.co.Engine().Records.AssignVersion(g.Context(), former, coord.Fingerprint{}, coord.AttemptID{1},
			g.Node("n1").Contents()[0].Head, nil)
		if !errors.Is(err, coord.ErrTenantNotFound) {
			g.Errorf("the former tenant's record gets %v", err)
		}
		g.wantUntouched()
	})
}

// A slow load must not leave the new customer with the cached copy of the former tenant.
func TestGuard_NewCustomerDoesNotReachTheRevokedTenant(t *testing.T) {
	runGuarded(t, func(g guarded) {
		g.Must(g.serve(g.customer(), requests["read"]))
		g.cutOff(cluster.Silent)
		g.handOver()
		for _, n := range g.Nodes() {
			g.co.Route(n).SetRoundTrip(250 * time.Millisecond)
		}
		g.cutOff(cluster.Up)

		onlyNew := guard.With(g.Context(), guard.Keyspace(coord.TenantKeyspace(cluster.Tenant, 1)))
		_, err := g.co.Engine().Tenants.Resolve(onlyNew, cluster.Tenant)
		g.Must(err)
	})
}

// suspend lets the coordinator's wall clock jump, as after a suspension of its machine.
func (g guarded) suspend(total time.Duration) { g.co.SetSkew(total) }

func TestGuard_RevocationsAreReadAfterAPause(t *testing.T) {
	for name, heal := range map[string]func(guarded){
		"from the store": func(g guarded) { g.co.Metadata.Set(cluster.Up) },
		"from the nodes": func(g guarded) { g.reach(cluster.Up, g.Nodes()[1:]...) },
	} {
		t.Run(name, func(t *testing.T) {
			runGuarded(t, func(g guarded) {
				connection, err := g.gate.Authenticate(g.token("roles", auth.AdminRole))
				g.Must(err)
				g.cutOff(cluster.Silent)
				g.revokeSubject()
				g.suspend(5 * time.Second)
				heal(g)
				if err := connection.StillValid(); !errors.Is(err, auth.ErrRevoked) {
					g.Errorf("the token gets %v", err)
				}
			})
		})
	}
}

func TestGuard_PauseDuringAReadOfRevocationsIsNoOutage(t *testing.T) {
	runGuarded(t, func(g guarded) {
		token := g.token("roles", auth.AdminRole)
		g.cutOff(cluster.Silent)
		g.revokeSubject()
		g.suspend(time.Minute)
		time.AfterFunc(time.Second, func() { g.suspend(2 * time.Minute) })
		time.AfterFunc(2500*time.Millisecond, func() { g.cutOff(cluster.Up) })
		if _, err := g.gate.Authenticate(token); !errors.Is(err, auth.ErrRevoked) {
			g.Errorf("the token gets %v", err)
		}
	})
}

// isolate leaves the coordinator only the node on its own machine.
func (g guarded) isolate(reach cluster.Reach) {
	g.cutOff(reach)
	g.reach(cluster.Up, g.Node("n1"))
}

func TestGuard_CoordinatorThatIsCutOffShowsNoKeys(t *testing.T) {
	atOne := map[string]request{
		"read": requests["read"],
		"write": {"WriteKeyValue", func(ctx context.Context, g guarded) error {
			write := planted()
			write.Consistency = "one"
			_, err := g.gate.Write(ctx, write)
			return err
		}},
		"busy keys": {"ListHotKeys", func(ctx context.Context, g guarded) error {
			_, err := g.admin.ListHotKeys(ctx, &pb.ListHotKeysRequest{TenantId: cluster.Tenant})
			return err
		}},
	}
	for name, r := range atOne {
		t.Run(name, func(t *testing.T) {
			runGuarded(t, func(g guarded) {
				token := g.customer()
				g.Must(g.serve(token, r))
				g.isolate(cluster.Silent)
				g.Coordinators[0].Route(g.Node("n1")).Set(cluster.Silent) // The node must not tell of the revocation.
				g.revokeSubject()
				time.Sleep(5 * time.Second)
				if err := g.serve(token, r); !errors.Is(err, coord.ErrNoQuorum) {
					g.Errorf("the revoked token gets %v", err)
				}

				// A request that waits for the end of the cut must not pass with its earlier check.
				time.AfterFunc(time.Second, func() { g.cutOff(cluster.Up) })
				if err := g.serve(token, r); err == nil {
					g.Errorf("the revoked token passes at the end of the cut")
				}
				time.Sleep(2 * time.Second)
				g.Must(g.serve(g.customer(), r))
			})
		})
	}
}

func TestGuard_CoordinatorThatIsCutOffAcceptsTokensForItsStatus(t *testing.T) {
	runGuarded(t, func(g guarded) {
		g.isolate(cluster.Silent)
		time.Sleep(10 * time.Second)
		status := request{"GetStatus", func(context.Context, guarded) error { return nil }}
		g.Must(g.serve(g.token("roles", auth.AdminRole), status))
	})
}

func TestGuard_IsolatedCoordinatorServesIfItIsToldTo(t *testing.T) {
	for _, reach := range []cluster.Reach{cluster.Silent, cluster.Rejected} {
		t.Run(fmt.Sprint(reach), func(t *testing.T) {
			runGuarded(t, func(g guarded) {
				token := g.customer()
				g.Must(g.serve(token, requests["read"]))
				g.isolate(reach)
				serveFor := func(d time.Duration) {
					for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(300 * time.Millisecond) {
						began := time.Now()
						_, err := g.gate.Authenticate(token)
						g.Must(err)
						if waited := time.Since(began); waited > 0 {
							g.Errorf("a token has waited %v for the revocations", waited)
						}
						g.Must(g.serve(token, requests["read"]))
					}
				}
				serveFor(20 * time.Second)

				g.suspend(time.Minute)
				g.Must(g.serve(g.token("roles", auth.AdminRole), explain))
				serveFor(10 * time.Second)
			}, func(o *engine.Options) { o.ServeWhenIsolated = true })
		})
	}
}

// countedCatalog counts the calls about a node's copy of the catalog.
type countedCatalog struct {
	coord.Replica
	calls *atomic.Int64
}

func (r countedCatalog) Ask(ctx context.Context, h coord.Header, req coord.NodeRequest) (any, error) {
	switch req.(type) {
	case coord.CatalogRequest, coord.CatalogSummaryRequest:
		r.calls.Add(1)
	}
	return r.Replica.Ask(ctx, h, req)
}

func TestGuard_LeaseOnRevocationsCostsAHealthyClusterNoCalls(t *testing.T) {
	inWorld(t, cluster.Config{Latency: 100 * time.Microsecond}, func(w world) {
		counting := func(calls *atomic.Int64) option {
			return func(o *engine.Options) {
				connect := o.Connect
				o.Connect = func(n coord.StorageNode) (coord.Replica, error) {
					replica, err := connect(n)
					return countedCatalog{replica, calls}, err
				}
			}
		}
		var with, without atomic.Int64
		w.found()
		revocations := w.start(counting(&with), needTokens).Engine().Cluster.Revocations()
		w.start(counting(&without))
		time.Sleep(2500 * time.Millisecond)
		with.Store(0)
		without.Store(0)

		for range 20 {
			time.Sleep(time.Second)
			revocations.Await()
		}
		if with.Load() > without.Load() {
			w.Errorf("%d calls with tokens, and %d without", with.Load(), without.Load())
		}
	})
}
