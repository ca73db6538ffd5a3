package grpcapi

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/fakeengine"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

const tokenSecret = "0123456789abcdef0123456789abcdef"

// testVerifier accepts the tokens of withToken.
func testVerifier(t testing.TB) *auth.Verifier {
	t.Helper()
	file := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(file, []byte(tokenSecret), 0o600); err != nil {
		t.Fatal(err)
	}
	v, err := auth.New(auth.Options{Keys: []auth.Key{{ID: "k", Algorithm: "HS256", File: file}}})
	if err != nil {
		t.Fatal(err)
	}
	return v
}

func withToken(t testing.TB, ctx context.Context, ends time.Duration, claims jwt.MapClaims) context.Context {
	t.Helper()
	claims["exp"] = time.Now().Add(ends).Unix()
	token := jwt.NewWithClaims(jwt.SigningMethodHS256, claims)
	token.Header["kid"] = "k"
	text, err := token.SignedString([]byte(tokenSecret))
	if err != nil {
		t.Fatal(err)
	}
	return metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+text)
}

// A request has the same id in the request log and in the audit log.
func TestBothLogsNameARequestAlike(t *testing.T) {
	var observed, audited string
	engine := &script{
		create: func(id string, rf int) (coord.Tenant, error) { return coord.Tenant{}, coord.ErrMetadataUnavailable },
	}
	_, conn := start(t, entry.Options{
		Engine:  fakeengine.Parts(engine),
		Observe: func(c *entry.Call) { observed = c.RequestID() },
		Audit: func(a *entry.Admin) entry.AuditWait {
			audited = a.RequestID()
			return nil
		},
	})
	_, err := coordinatorpb.NewCoordinatorServiceClient(conn).CreateTenant(testContext(t),
		&coordinatorpb.CreateTenantRequest{TenantId: "shop"})
	if err == nil || observed == "" || observed != audited {
		t.Errorf("observed as %q, audited as %q, %v", observed, audited, err)
	}
}

// auditSite is a server with tokens, whose audit log a test reads.
type auditSite struct {
	*testing.T
	coordinatorpb.CoordinatorServiceClient
	admin, user context.Context

	mu      sync.Mutex
	entries []string
}

func withAudit(t *testing.T, test func(*auditSite)) {
	virtualtime.Test(t, func(t *testing.T) {
		s := &auditSite{T: t}
		engine := &script{
			drop:    func(string) error { return coord.ErrTenantNotFound },
			create:  func(id string, rf int) (coord.Tenant, error) { return coord.Tenant{ID: id}, nil },
			addNode: func(coord.StorageNode) (coord.Migration, error) { panic("out of order") },
			cancel:  func(string) error { return coord.ErrMigrationNotFound },
			tenants: func(string, int) ([]coord.Tenant, error) { return nil, nil },
			imports: func(string, []coord.KeyVersion) (coord.ImportResult, error) { return coord.ImportResult{}, nil },
		}
		_, conn := start(t, entry.Options{Engine: fakeengine.Parts(engine), Auth: testVerifier(t), Audit: s.record})
		s.CoordinatorServiceClient = coordinatorpb.NewCoordinatorServiceClient(conn)
		ctx := metadata.AppendToOutgoingContext(testContext(t), "x-request-id", "mine")
		s.admin = withToken(t, ctx, time.Hour, jwt.MapClaims{"sub": "root", "roles": "admin"})
		s.user = withToken(t, ctx, time.Hour, jwt.MapClaims{"sub": "joe", "tenant_id": "shop"})
		test(s)
	})
}

func (s *auditSite) record(a *entry.Admin) entry.AuditWait {
	if a.RequestID() != "mine" || a.Peer == "" || a.KeyID != "k" {
		s.Errorf("request id %q from %q with key %q", a.RequestID(), a.Peer, a.KeyID)
	}
	line := fmt.Sprint(a.Subject, " ", a.Method.Name, " ", a.Target, " ", a.Outcome())
	if a.Dropped > 0 {
		line += fmt.Sprint(" dropped ", a.Dropped)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries = append(s.entries, line)
	return nil
}

// expect checks the entries since the last call.
func (s *auditSite) expect(want ...string) {
	s.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.entries, want) {
		s.Errorf("recorded\n%s\nwant\n%s", strings.Join(s.entries, "\n"), strings.Join(want, "\n"))
	}
	s.entries = nil
}

func TestAuditHasEveryChangeButNoReadOfMetadata(t *testing.T) {
	withAudit(t, func(s *auditSite) {
		s.CreateTenant(s.admin, &coordinatorpb.CreateTenantRequest{TenantId: "shop"})
		s.CreateTenant(s.admin, &coordinatorpb.CreateTenantRequest{TenantId: "shop"})
		s.DeleteTenant(s.admin, &coordinatorpb.DeleteTenantRequest{TenantId: "none"})
		s.AddStorageNode(s.admin, &coordinatorpb.AddStorageNodeRequest{NodeId: "n", Host: "h", Port: 1})
		s.CancelMigration(s.admin, &coordinatorpb.CancelMigrationRequest{MigrationId: "m"})
		s.ListTenants(s.admin, &coordinatorpb.ListTenantsRequest{})
		s.CreateTenant(s.Context(), &coordinatorpb.CreateTenantRequest{TenantId: "stranger"})
		s.expect("root CreateTenant shop ok", "root CreateTenant shop ok", "root DeleteTenant none TENANT_NOT_FOUND",
			"root AddStorageNode n INTERNAL", "root CancelMigration m MIGRATION_NOT_FOUND")
	})
}

func TestAuditNamesEveryTenantOfARestore(t *testing.T) {
	withAudit(t, func(s *auditSite) {
		for i := range 20 {
			tenant := fmt.Sprint("shop-", i)
			s.UndoChanges(s.admin, &coordinatorpb.UndoChangesRequest{TenantId: tenant, Keyspace: tenant, Plan: true})
			s.ImportVersions(s.admin, &coordinatorpb.ImportVersionsRequest{TenantId: tenant})
			s.expect("root UndoChanges "+tenant+" planned", "root ImportVersions "+tenant+" ok")
		}
	})
}

func TestAuditCountsDroppedRepeatsWithoutAFurtherRequest(t *testing.T) {
	withAudit(t, func(s *auditSite) {
		for range 200 {
			s.DeleteTenant(s.user, &coordinatorpb.DeleteTenantRequest{TenantId: "shop"})
		}
		s.DeleteTenant(s.user, &coordinatorpb.DeleteTenantRequest{TenantId: "bank"})
		s.expect("joe DeleteTenant shop FORBIDDEN", "joe DeleteTenant bank FORBIDDEN")

		time.Sleep(3 * time.Second)
		s.expect("joe DeleteTenant shop FORBIDDEN dropped 199")

		s.DeleteTenant(s.user, &coordinatorpb.DeleteTenantRequest{TenantId: "shop"})
		s.expect("joe DeleteTenant shop FORBIDDEN")
	})
}

// The engine of this site panics in both methods. Even a failed request may have shown something.
func TestAuditNamesRolesThatReadKeys(t *testing.T) {
	withAudit(t, func(s *auditSite) {
		s.Explain(s.admin, &coordinatorpb.ExplainRequest{TenantId: "shop", Key: "k"})
		s.expect("root Explain shop INTERNAL")

		export, err := s.ExportVersions(s.admin, &coordinatorpb.ExportVersionsRequest{TenantId: "shop"})
		for err == nil {
			_, err = export.Recv()
		}
		s.expect("root ExportVersions shop permitted", "root ExportVersions shop INTERNAL")
	})
}

// RPCs with a stream of responses are reported like others.
func TestResponseStreamsAreReported(t *testing.T) {
	var mu sync.Mutex
	var audited, observed []string
	engine := &script{
		repair: func(context.Context, coord.RepairRequest, func(coord.RepairProgress)) error { panic("out of order") },
		keys:   func(coord.KeysRequest) (coord.KeysPage, error) { return coord.KeysPage{Keys: []string{"k"}}, nil },
	}
	var detail error
	_, conn := start(t, entry.Options{Engine: fakeengine.Parts(engine), Auth: testVerifier(t),
		Audit: func(a *entry.Admin) entry.AuditWait {
			mu.Lock()
			defer mu.Unlock()
			audited = append(audited, fmt.Sprint(a.Subject, " ", a.Method.Name, " ", a.Target, " ", a.Outcome()))
			return nil
		},
		Observe: func(c *entry.Call) {
			mu.Lock()
			defer mu.Unlock()
			observed = append(observed,
				fmt.Sprint(c.Method.Name, " ", c.Method.Operation, " ", c.Tenant, " ", c.Code, " ", c.Reason))
			if c.Code == entry.Internal {
				detail = fmt.Errorf("%s: %w", c.RequestID(), c.Err)
			}
		},
	})
	client := coordinatorpb.NewCoordinatorServiceClient(conn)
	ctx := testContext(t)
	admin := withToken(t, ctx, time.Hour, jwt.MapClaims{"sub": "root", "roles": "admin"})
	user := withToken(t, ctx, time.Hour, jwt.MapClaims{"sub": "joe", "tenant_id": "shop"})
	var said string
	for _, c := range []context.Context{admin, user, ctx} {
		repair, err := client.RepairReplicas(c, &coordinatorpb.RepairReplicasRequest{TenantId: "shop"})
		if err == nil {
			_, err = repair.Recv()
		}
		if status.Code(err) == codes.Internal {
			said = status.Convert(err).Message()
		}
	}
	for _, tenant := range []string{"shop", "bank"} {
		scan, err := client.ScanKeys(user, &coordinatorpb.ScanKeysRequest{TenantId: tenant})
		for err == nil {
			_, err = scan.Recv()
		}
	}
	want := []string{"root RepairReplicas shop INTERNAL", "joe RepairReplicas shop FORBIDDEN"}
	wantSeen := []string{
		"RepairReplicas admin shop Internal INTERNAL", "RepairReplicas admin shop PermissionDenied FORBIDDEN",
		"RepairReplicas admin  Unauthenticated UNAUTHENTICATED",
		"ScanKeys read shop OK ", "ScanKeys read bank PermissionDenied FORBIDDEN",
	}
	must.Eventually(t, "all are reported", func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(observed) >= len(wantSeen) && len(audited) >= len(want)
	})
	mu.Lock()
	defer mu.Unlock()
	if !slices.Equal(audited, want) || !slices.Equal(observed, wantSeen) {
		t.Errorf("the audit log got %q, want %q;\nthe observer got %q, want %q", audited, want, observed, wantSeen)
	}
	if id, _, ok := strings.Cut(fmt.Sprint(detail), ": panic: out of order"); !ok || !strings.HasSuffix(said, id) {
		t.Errorf("the client is told %q, the observer %v", said, detail)
	}
}

// A stream of responses ends when the caller's token expires.
func TestScanEndsWithItsToken(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		engine := &script{keys: func(coord.KeysRequest) (coord.KeysPage, error) {
			time.Sleep(10 * time.Millisecond)
			return coord.KeysPage{
				Keys: []string{"k"},
				Next: &coord.Cursor{Position: coord.Position{Token: 1, Keyspace: "shop", Key: "k"}},
			}, nil
		}}
		_, conn := start(t, entry.Options{Engine: fakeengine.Parts(engine), Auth: testVerifier(t)})
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		scan, err := coordinatorpb.NewCoordinatorServiceClient(conn).ScanKeys(
			withToken(t, ctx, 2*time.Second, jwt.MapClaims{"tenant_id": "shop"}),
			&coordinatorpb.ScanKeysRequest{TenantId: "shop"})
		for err == nil {
			_, err = scan.Recv()
		}
		failureOf(t, err).want(t, codes.Unauthenticated, "UNAUTHENTICATED", "")
	})
}

// When its token expires, a Pipeline stream ends gracefully: later operations are not
// started.
func TestPipelineEndsWithItsToken(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var wrote atomic.Int64
		engine := &script{write: func(context.Context, coord.WriteRequest) (coord.WriteResult, error) {
			wrote.Add(1)
			return coord.WriteResult{Level: coord.Quorum}, nil
		}}
		_, conn := start(t, entry.Options{Engine: fakeengine.Parts(engine), Auth: testVerifier(t)})
		client := coordinatorpb.NewCoordinatorServiceClient(conn)
		ctx := testContext(t)
		stream, err := client.Pipeline(withToken(t, ctx, 2*time.Second, jwt.MapClaims{"tenant_id": "shop"}))
		if err != nil {
			t.Fatal(err)
		}
		send := func(id uint64, tenant, key string) {
			t.Helper()
			if err := stream.Send(&coordinatorpb.PipelineRequest{Operations: []*coordinatorpb.PipelineOperation{
				{Id: id, Kind: coordinatorpb.PipelineOperation_KIND_WRITE, TenantId: tenant, Key: key},
			}}); err != nil {
				t.Fatal(err)
			}
		}
		send(1, "shop", "first")
		if a, err := stream.Recv(); err != nil || a.Answers[0].Status != nil {
			t.Fatalf("%v, %v", a, err)
		}
		send(2, "other", "forbidden")
		a, err := stream.Recv()
		if err != nil || a.Answers[0].Status.GetReason() != "FORBIDDEN" ||
			a.Answers[0].Status.GetOutcome() != "not_applied" {
			t.Fatalf("another tenant: %v, %v", a, err)
		}
		answered := 1
		for id := uint64(3); ; id++ {
			// An operation that arrives after the token has expired is neither started nor
			// answered.
			if err := stream.Send(&coordinatorpb.PipelineRequest{Operations: []*coordinatorpb.PipelineOperation{
				{Id: id, Kind: coordinatorpb.PipelineOperation_KIND_WRITE, TenantId: "shop", Key: "k"},
			}}); err != nil && err != io.EOF {
				t.Fatal(err)
			}
			a, err := stream.Recv()
			if err == io.EOF {
				break
			}
			if err != nil || a.Answers[0].Status != nil {
				t.Fatalf("%v, %v", a, err)
			}
			answered++
			time.Sleep(100 * time.Millisecond)
		}
		if n := int(wrote.Load()); n != answered {
			t.Errorf("%d operations were begun and %d answered", n, answered)
		}
		_, err = client.ReadKeyValue(ctx, &coordinatorpb.ReadKeyValueRequest{TenantId: "shop", Key: "k"})
		failureOf(t, err).want(t, codes.Unauthenticated, "UNAUTHENTICATED", "")
	})
}
