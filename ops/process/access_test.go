package process

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/hashicorp/go-hclog"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/certs"
	"github.com/pairdb/coordinator/ops/test/support/fakeengine"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	"github.com/pairdb/coordinator/rpc/auth"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/grpcapi"
)

// rules defines who may call each RPC: callers with the request's tenant,
// with all tenants, with the role admin, or with the role storage. A new RPC needs
// a row, here and in the server.
var rules = map[string]struct{ tenant, allTenants, admin, storage bool }{
	"WriteKeyValue":           {tenant: true},
	"ReadKeyValue":            {tenant: true},
	"IncrementKeyValue":       {tenant: true},
	"Transact":                {tenant: true},
	"ChangeWhere":             {tenant: true},
	"AcquireLease":            {tenant: true},
	"GetLease":                {tenant: true},
	"WatchLease":              {tenant: true},
	"ListHotKeys":             {tenant: true},
	"ListLeases":              {tenant: true},
	"ReleaseLease":            {tenant: true},
	"DeleteKeyValue":          {tenant: true},
	"Pipeline":                {tenant: true},
	"BatchWrite":              {tenant: true},
	"BatchRead":               {tenant: true},
	"ListKeys":                {tenant: true},
	"Explain":                 {admin: true},
	"ScanKeys":                {tenant: true},
	"WatchKeys":               {tenant: true},
	"WatchTenants":            {allTenants: true},
	"QueryKeys":               {tenant: true},
	"CreateIndex":             {admin: true},
	"DeleteIndex":             {admin: true},
	"EnforceUnique":           {admin: true},
	"ListIndexes":             {admin: true},
	"CreateTenant":            {admin: true},
	"UpdateReplicationFactor": {admin: true},
	"GetTenant":               {tenant: true, admin: true},
	"ListTenants":             {admin: true},
	"DeleteTenant":            {admin: true},
	"GetTenantLimits":         {tenant: true, admin: true},
	"SetTenant":               {admin: true},
	"SetTenantLimits":         {admin: true},
	"AddStorageNode":          {admin: true, storage: true},
	"RemoveStorageNode":       {admin: true},
	"AcceptOlderDisks":        {admin: true},
	"RecoverMetadata":         {admin: true},
	"ListStorageNodes":        {admin: true},
	"GetMigrationStatus":      {admin: true},
	"ListMigrations":          {admin: true},
	"CancelMigration":         {admin: true},
	"ApplyZones":              {admin: true},
	"PlanNodeChange":          {admin: true},
	"CompactNodes":            {admin: true},
	"RepairReplicas":          {admin: true},
	"BeginBackup":             {admin: true},
	"EndBackup":               {admin: true},
	"RecordBackup":            {admin: true},
	"ExportVersions":          {admin: true},
	"UndoChanges":             {admin: true},
	"ImportVersions":          {admin: true},
	"GetStatus":               {admin: true},
	"GetUpgradeStatus":        {admin: true},
	"RevokeTokens":            {admin: true},
	"ListRevocations":         {admin: true},
	"SwitchIdempotencyStore":  {admin: true},
	"FinishUpgrade":           {admin: true},
	"ListCoordinators":        {admin: true},
}

const (
	ours, theirs = "acme", "evil"
	issuer       = "https://login.example.com"
	audience     = "pairdb"
)

// tokenKind is a token and what it allows.
type tokenKind struct {
	name    string
	header  []string // of authorization
	good    bool
	tenants string // ours, theirs, * or none
	admin   bool
	storage bool // for the node of the request
}

// countingEngine counts its calls. It reports that metadata is unavailable, and panics
// for other calls, which the server survives.
type countingEngine struct {
	fakeengine.Engine
	reached atomic.Int64
}

var errReached = fmt.Errorf("%w: it was asked", coord.ErrMetadataUnavailable)

func (e *countingEngine) note() error { e.reached.Add(1); return errReached }

func (e *countingEngine) Read(context.Context, coord.Meter, coord.ReadRequest) (coord.ReadResult, error) {
	return coord.ReadResult{}, e.note()
}
func (e *countingEngine) StartWrite(ctx context.Context, _ coord.Meter, _ coord.WriteRequest, w coord.Waiter) {
	w.Written(coord.WriteResult{}, e.note())
}
func (e *countingEngine) StartRead(ctx context.Context, _ coord.Meter, _ coord.ReadRequest, w coord.Waiter) {
	w.Found(coord.ReadResult{}, e.note())
}
func (e *countingEngine) StartUpdate(
	ctx context.Context, _ coord.Meter, _ coord.UpdateRequest, tell func(coord.UpdateResult, error),
) {
	tell(coord.UpdateResult{}, e.note())
}
func (e *countingEngine) Keys(context.Context, coord.Meter, coord.KeysRequest) (coord.KeysPage, error) {
	return coord.KeysPage{}, e.note()
}
func (e *countingEngine) Watch(context.Context, coord.Meter, coord.WatchRequest, func(coord.WatchUpdate) error) error {
	return e.note()
}
func (e *countingEngine) BeginBackup(context.Context, coord.BackupRequest) (coord.BackupStart, error) {
	return coord.BackupStart{}, e.note()
}
func (e *countingEngine) EndBackup(context.Context, *coord.Snapshot, []string) (coord.BackupMark, error) {
	return coord.BackupMark{}, e.note()
}
func (e *countingEngine) Record(context.Context, string, time.Duration, time.Duration) error {
	return e.note()
}
func (e *countingEngine) Export(context.Context, coord.ExportRequest, func(coord.ExportPage) error) error {
	return e.note()
}
func (e *countingEngine) Import(context.Context, string, []coord.KeyVersion) (coord.ImportResult, error) {
	return coord.ImportResult{}, e.note()
}
func (e *countingEngine) CreateTenant(context.Context, coord.TenantSpec) (coord.Tenant, error) {
	return coord.Tenant{}, e.note()
}
func (e *countingEngine) Tenant(context.Context, string) (coord.Tenant, error) {
	return coord.Tenant{}, e.note()
}
func (e *countingEngine) Tenants(context.Context, string, int) ([]coord.Tenant, error) {
	return nil, e.note()
}
func (e *countingEngine) SetReplicationFactor(context.Context, string, int) (coord.Tenant, coord.Migration, error) {
	return coord.Tenant{}, coord.Migration{}, e.note()
}
func (e *countingEngine) SetTenantLimits(context.Context, string, coord.LimitsChange) (coord.Tenant, error) {
	return coord.Tenant{}, e.note()
}
func (e *countingEngine) SetTenant(context.Context, string, coord.SettingsChange) (coord.Tenant, error) {
	return coord.Tenant{}, e.note()
}
func (e *countingEngine) KnownTenant(string) (coord.Tenant, bool) {
	return coord.Tenant{}, false
}

func (*countingEngine) Cached(context.Context, string, uint64) (*coord.Tenant, error) {
	return nil, nil
}
func (e *countingEngine) DeleteTenant(context.Context, string) error { return e.note() }
func (e *countingEngine) AddNode(context.Context, coord.StorageNode) (coord.Migration, error) {
	return coord.Migration{}, e.note()
}
func (e *countingEngine) RemoveNode(context.Context, string, coord.Removal) (coord.Migration, error) {
	return coord.Migration{}, e.note()
}
func (e *countingEngine) ApplyZones(context.Context) (coord.Migration, error) {
	return coord.Migration{}, e.note()
}
func (e *countingEngine) AcceptOlder(context.Context, []string) ([]string, error) {
	return nil, e.note()
}
func (e *countingEngine) AcceptLostDisks(context.Context, string) (coord.Migration, error) {
	return coord.Migration{}, e.note()
}
func (e *countingEngine) Recover(context.Context, []coord.StorageNode, bool) (coord.Recovery, error) {
	return coord.Recovery{}, e.note()
}
func (e *countingEngine) Explain(context.Context, string, string, coord.Level) (coord.Explanation, error) {
	return coord.Explanation{}, e.note()
}
func (e *countingEngine) Plan(context.Context, coord.PlanRequest) (coord.Plan, error) {
	return coord.Plan{}, e.note()
}
func (e *countingEngine) Migration(context.Context, string) (coord.MigrationState, error) {
	return coord.MigrationState{}, e.note()
}
func (e *countingEngine) Migrations(context.Context) ([]coord.MigrationState, error) {
	return nil, e.note()
}
func (e *countingEngine) CancelMigration(context.Context, string) error { return e.note() }
func (e *countingEngine) Repair(context.Context, coord.RepairRequest, func(coord.RepairProgress)) error {
	return e.note()
}
func (e *countingEngine) Nodes(context.Context) ([]coord.NodeState, error) { return nil, e.note() }
func (e *countingEngine) Status(context.Context) coord.Status {
	e.reached.Add(1)
	return coord.Status{}
}

// ca signs certificates of any kind.
type ca struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
}

func newCA(t *testing.T) *ca {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "ca"}, IsCA: true,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return &ca{cert, key}
}

func (a *ca) issue(t *testing.T, name string, ends time.Duration) tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: name}, DNSNames: []string{name},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		NotBefore:   time.Now().Add(-2 * time.Hour), NotAfter: time.Now().Add(ends),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, a.cert, &key.PublicKey, a.key)
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

func writePEM(t *testing.T, path, kind string, der []byte) string {
	t.Helper()
	if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func makeTokens(t *testing.T, key, revoked *ecdsa.PrivateKey) []tokenKind {
	t.Helper()
	now := time.Now()
	sign := func(method jwt.SigningMethod, kid string, key any, change jwt.MapClaims) []string {
		claims := jwt.MapClaims{"iss": issuer, "aud": audience, "sub": "s", "tenant_id": ours,
			"exp": now.Add(time.Hour).Unix(), "nbf": now.Add(-time.Hour).Unix()}
		for name, value := range change {
			claims[name] = value
		}
		token := jwt.NewWithClaims(method, claims)
		token.Header["kid"] = kid
		text, err := token.SignedString(key)
		if err != nil {
			t.Fatal(err)
		}
		return []string{"Bearer " + text}
	}
	es := func(change jwt.MapClaims) []string { return sign(jwt.SigningMethodES256, "now", key, change) }
	admin := jwt.MapClaims{"roles": []string{"admin"}, "tenant_id": nil}
	public, err := x509.MarshalPKIXPublicKey(&key.PublicKey)
	if err != nil {
		t.Fatal(err)
	}
	good := es(nil)
	return []tokenKind{
		{name: "no"},
		{name: "empty", header: []string{""}},
		{name: "another scheme", header: []string{"Basic " + good[0][7:]}},
		{name: "two", header: []string{good[0], es(admin)[0]}},
		{name: "expired", header: es(jwt.MapClaims{"exp": now.Add(-time.Hour).Unix()})},
		{name: "not yet valid", header: es(jwt.MapClaims{"nbf": now.Add(time.Hour).Unix()})},
		{name: "wrong algorithm", header: sign(jwt.SigningMethodHS256, "now", public, admin)},
		{name: "none", header: sign(jwt.SigningMethodNone, "now", jwt.UnsafeAllowNoneSignatureType, admin)},
		{name: "wrong audience", header: es(jwt.MapClaims{"aud": "billing"})},
		{name: "wrong issuer", header: es(jwt.MapClaims{"iss": "https://evil.example.com"})},
		{name: "revoked key", header: sign(jwt.SigningMethodES256, "before", revoked, admin)},
		{name: "other tenant", header: es(jwt.MapClaims{"tenant_id": theirs}), good: true, tenants: theirs},
		{name: "good tenant", header: good, good: true, tenants: ours},
		{name: "good admin", header: es(admin), good: true, admin: true},
		{name: "storage", header: es(jwt.MapClaims{"roles": "storage", "tenant_id": nil}), good: true, storage: true},
		{
			name:    "this node",
			header:  es(jwt.MapClaims{"roles": "storage", "tenant_id": nil, "node_id": []string{"m", "n"}}),
			good:    true,
			storage: true,
		},
		{
			name:   "other node",
			header: es(jwt.MapClaims{"roles": "storage", "tenant_id": nil, "node_id": "m"}),
			good:   true,
		},
		{name: "no node", header: es(jwt.MapClaims{"roles": "storage", "tenant_id": nil, "node_id": nil}), good: true},
		{name: "all tenants", header: es(jwt.MapClaims{"tenant_id": "*"}), good: true, tenants: "*"},
	}
}

// request sets the fields of a request by name, so that it is valid.
func request(d protoreflect.MessageDescriptor) proto.Message {
	m := dynamicpb.NewMessage(d)
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		text := map[protoreflect.Name]string{
			"tenant_id": ours, "key": "k", "keys": "k", "node_id": "n", "node_ids": "n", "migration_id": "m",
			"host": "10.0.0.1", "name": "n", "cluster_id": "c", "keyspace": ours, "tenants": ours,
			"order_by": "a", "fields": "a",
		}[f.Name()]
		switch {
		case d.Name() == "PlanNodeChangeRequest" && f.Name() == "remove": // one of the two is asked for
		case f.Message() != nil && f.Message().Name() == "Condition": // none
		case d.Name() == "AcquireLeaseRequest" && f.Name() == "fencing_token": // not a renewal
		case f.ContainingOneof() != nil && d.Name() == "Comparison":
			m.Set(d.Fields().ByName("absent"), protoreflect.ValueOfBool(true))
		case f.Name() == "range", d.Name() == "Comparison" && f.Name() == "fencing_token": // a key instead
		case f.Name() == "verdicts", f.Name() == "earlier_marks": // none
		case d.Name() == "PipelineOperation" && (f.Name() == "list" || f.Name() == "query"): // It is a write.
		case d.Name() == "UndoChangesRequest" && f.Name() == "transaction": // key by key
		case slices.Contains([]protoreflect.Name{"include", "sum", "min", "max", "count_up_to"}, f.Name()): // a page
		case f.Message() != nil && f.Message().Name() == "KeyNames": // all keys are candidates
		case d.Name() == "ChangeWhereRequest" && f.Name() == "delete":
			m.Set(f, protoreflect.ValueOfBool(true))
		case d.Name() == "ChangeWhereRequest" && f.Name() == "prefix":
			m.Set(f, protoreflect.ValueOfString("k"))
		case d.Name() == "ChangeWhereRequest" && f.Name() == "where":
			m.Set(f, protoreflect.ValueOfString(`{"a":1}`))
		case f.Name() == "resume_tokens", f.Name() == "shard": // none
		case f.Name() == "snapshot" && f.Kind() == protoreflect.BytesKind:
			m.Set(f, protoreflect.ValueOfBytes([]byte(`{"mark":{"snapshot":1},"ring":[{}]}`)))
		case f.Name() == "frozen":
			m.Set(f, protoreflect.ValueOfBool(true))
		case f.Name() == "fencing_token":
			m.Set(f, protoreflect.ValueOfInt64(1))
		case f.IsList() && f.Message() != nil:
			m.Mutable(f).List().Append(protoreflect.ValueOfMessage(request(f.Message()).ProtoReflect()))
		case f.IsList():
			m.Mutable(f).List().Append(protoreflect.ValueOfString(text))
		case f.Message() != nil:
			m.Set(f, protoreflect.ValueOfMessage(request(f.Message()).ProtoReflect()))
		case d.Name() == "StoredVersion" && f.Name() == "head":
			m.Set(f, protoreflect.ValueOfBytes(headcodec.AppendHead(nil,
				&coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "c"}})))
		case f.Kind() == protoreflect.StringKind:
			m.Set(f, protoreflect.ValueOfString(text))
		case f.Kind() == protoreflect.Int32Kind && f.Name() != "page_size":
			m.Set(f, protoreflect.ValueOfInt32(3))
		case f.Kind() == protoreflect.EnumKind:
			m.Set(f, protoreflect.ValueOfEnum(1))
		}
	}
	return m
}

// call makes an RPC and returns its status code. For batches and streams it is
// the code of the only operation.
func call(
	ctx context.Context, conn *grpc.ClientConn, method protoreflect.MethodDescriptor, full string,
) (codes.Code, string) {
	in := request(method.Input())
	out := dynamicpb.NewMessage(method.Output())
	var err error
	if method.IsStreamingClient() || method.IsStreamingServer() {
		var stream grpc.ClientStream
		stream, err = conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, full)
		if err == nil {
			_ = stream.SendMsg(in) // what went wrong shows in the response
			_ = stream.CloseSend()
			err = stream.RecvMsg(out)
		}
	} else {
		err = conn.Invoke(ctx, full, in, out)
	}
	if err != nil {
		s := status.Convert(err)
		for _, d := range s.Details() {
			if info, ok := d.(*errdetails.ErrorInfo); ok {
				return s.Code(), info.Reason
			}
		}
		return s.Code(), ""
	}
	// The status of the first operation, if the response contains operations.
	for _, list := range []protoreflect.Name{"results", "answers"} {
		f := out.Descriptor().Fields().ByName(list)
		if f == nil {
			continue
		}
		one := out.Get(f).List().Get(0).Message()
		st := one.Get(one.Descriptor().Fields().ByName("status")).Message()
		return codes.Code(st.Get(st.Descriptor().Fields().ByName("code")).Int()),
			st.Get(st.Descriptor().Fields().ByName("reason")).String()
	}
	return codes.OK, ""
}

// Tests each RPC under both names of the service, with all kinds of tokens and
// client certificates.
func TestAccessMatrix(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	trusted := newCA(t)
	untrusted := newCA(t)
	server := trusted.issue(t, "server", time.Hour)
	serverKey, err := x509.MarshalPKCS8PrivateKey(server.PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	key, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	revoked, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	keyFile := func(name string, k *ecdsa.PrivateKey) string {
		der, err := x509.MarshalPKIXPublicKey(&k.PublicKey)
		if err != nil {
			t.Fatal(err)
		}
		return writePEM(t, at(name), "PUBLIC KEY", der)
	}
	jwtKeys := []auth.Key{
		{ID: "now", Algorithm: "ES256", File: keyFile("now.pem", key)},
		{ID: "before", Algorithm: "ES256", File: keyFile("before.pem", revoked)},
	}
	g, err := openGuard(&config.Config{
		Server: config.Listener{TLS: &certs.Files{
			Cert:  writePEM(t, at("cert.pem"), "CERTIFICATE", server.Certificate[0]),
			Key:   writePEM(t, at("key.pem"), "PRIVATE KEY", serverKey),
			CA:    writePEM(t, at("ca.pem"), "CERTIFICATE", trusted.cert.Raw),
			Names: []string{"app"},
		}},
		Auth: []config.Issuer{{Options: auth.Options{
			Issuer: issuer, Audience: audience, Keys: jwtKeys,
			Claims: auth.ClaimNames{Tenant: "tenant_id", Roles: "roles", Grants: auth.GrantsClaim},
		}}},
	}, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	// The revoked key was valid before.
	tokens := makeTokens(t, key, revoked)
	for _, k := range tokens {
		if k.name == "revoked key" {
			if _, err := g.Tokens.Verify(k.header[0][7:]); err != nil {
				t.Fatalf("before it is revoked: %v", err)
			}
		}
	}
	other, _ := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	keyFile("before.pem", other)
	if err := g.Tokens.Reload(); err != nil {
		t.Fatal(err)
	}

	e := new(countingEngine)
	front := frontend.New(nil, entry.Options{Engine: fakeengine.Parts(e), Auth: g.Tokens})
	front.Admin = fakeengine.Admin(front.Gate, front.Parts)
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := front.ServeOn(lis, func(o *grpcapi.Options) { o.TLS = g.Clients })
	t.Cleanup(func() {
		ctx, cancel := context.WithCancel(context.Background())
		cancel()
		_ = s.Stop(ctx)
	})

	authorities := x509.NewCertPool()
	authorities.AddCert(trusted.cert)
	cells := 0
	for _, kind := range []struct {
		name string
		cert *tls.Certificate
		good bool
	}{
		{"no", nil, false},
		{"untrusted", ptr(untrusted.issue(t, "app", time.Hour)), false},
		{"expired", ptr(trusted.issue(t, "app", -time.Minute)), false},
		{"wrong name", ptr(trusted.issue(t, "storage", time.Hour)), false},
		{"good", ptr(trusted.issue(t, "app", time.Hour)), true},
	} {
		// The client always sends the certificate.
		secure := &tls.Config{
			RootCAs: authorities, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
				if kind.cert == nil {
					return new(tls.Certificate), nil
				}
				return kind.cert, nil
			},
		}
		conn, err := grpc.NewClient(lis.Addr().String(), grpc.WithTransportCredentials(credentials.NewTLS(secure)))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		for service, methods := range services(t) {
			for i := range methods.Len() {
				method := methods.Get(i)
				name := string(method.Name())
				rule, declared := rules[name]
				if !declared {
					t.Fatalf("nobody has said who may call %s", name)
				}
				for _, token := range tokens {
					cells++
					cell := fmt.Sprintf("%s/%s with %s token and %s certificate", service, name, token.name, kind.name)
					ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
					for _, h := range token.header {
						ctx = metadata.AppendToOutgoingContext(ctx, "authorization", h)
					}
					before := e.reached.Load()
					code, reason := call(ctx, conn, method, "/"+service+"/"+name)
					cancel()
					reached := e.reached.Load() != before
					allowed := (rule.storage && token.storage) || (rule.admin && token.admin) ||
						(rule.allTenants && token.tenants == "*") ||
						(rule.tenant && (token.tenants == ours || token.tenants == "*"))
					switch {
					case !kind.good:
						if code != codes.Unavailable || reason != "" || reached {
							t.Errorf("%s: %v %s, engine asked: %v; want no connection", cell, code, reason, reached)
						}
					case !token.good:
						if code != codes.Unauthenticated || reason != "UNAUTHENTICATED" || reached {
							t.Errorf("%s: %v %s, engine asked: %v; want UNAUTHENTICATED", cell, code, reason, reached)
						}
					case !allowed:
						if code != codes.PermissionDenied || reason != "FORBIDDEN" || reached {
							t.Errorf("%s: %v %s, engine asked: %v; want FORBIDDEN", cell, code, reason, reached)
						}
					case code == codes.Unauthenticated || code == codes.PermissionDenied ||
						code == codes.InvalidArgument:
						t.Errorf("%s: %v %s, want it to be served", cell, code, reason)
					}
				}
			}
		}
	}
	t.Logf("%d cells", cells)
	if least := 2 * len(rules) * len(tokens) * 5; cells < least {
		t.Errorf("only %d cells, want at least %d", cells, least)
	}
}

func ptr[T any](v T) *T { return &v }

// services returns the RPCs under both names of the service.
func services(t *testing.T) map[string]protoreflect.MethodDescriptors {
	t.Helper()
	all := map[string]protoreflect.MethodDescriptors{}
	for _, name := range []string{"pairdb.coordinator.v1.CoordinatorService", "proto.CoordinatorService"} {
		service, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
		if err != nil {
			t.Fatalf("service %s: %v", name, err)
		}
		all[name] = service.(protoreflect.ServiceDescriptor).Methods()
	}
	return all
}
