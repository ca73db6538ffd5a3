package formats

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/keyname"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/rpc/collection"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// The tenant was deleted once and created again, so its keyspace differs from its id.
const (
	tenant      = "shop"
	tenantBytes = 1 << 30        // its limit
	farExpiry   = 4102444800_000 // 2100 in Unix milliseconds
)

// stage is the moment at which a key got its value.
type stage int

const (
	inFullBackup        stage = iota // and in the tables of the storage nodes
	inIncrementalBackup              // and in their write-ahead logs
	atCrash
)

// entry is a key that every frozen cluster has, or must not have.
type entry struct {
	stage            stage
	key, value, kind string // no value: the key is absent
	expires          int64
}

// entries are in the order in which they were written.
func entries(t *testing.T) []entry {
	return []entry{
		{key: "plain", value: "text"},
		{key: "large", value: strings.Repeat("0123456789", 1000)},
		{key: "ttl", value: "until 2100", expires: farExpiry},
		{key: "deleted", value: "first"},
		{key: "deleted"},
		{key: "changed", value: "first"},
		{key: "deleted later", value: "first"},
		{key: "page/1", value: "1"},
		{key: "page/2", value: "2"},
		{key: keyname.Stored(0, "\xff\x00not text"), value: "escaped"},
		{key: keyname.Stored(3, "plain"), value: "in database 3"},
		collected(t, "hash", coord.TypeHash, `{"colour": "red", "size": "7"}`),
		collected(t, "set", coord.TypeSet, `["a", "b"]`),
		collected(t, "zset", coord.TypeSortedSet, `{"low": -1.5, "high": 2}`),
		collected(t, "list", coord.TypeList, `["b", "a"]`),
		{stage: inIncrementalBackup, key: "changed", value: "second"},
		{stage: inIncrementalBackup, key: "deleted later"},
		{stage: inIncrementalBackup, key: "added", value: "later"},
		{stage: atCrash, key: hinted, value: "missed by a node"},
	}
}

func collected(t *testing.T, key string, kind coord.ValueType, members string) entry {
	return entry{
		key: key, value: string(must.Value(collection.FromJSON(kind, []byte(members)))(t)), kind: kind.String(),
	}
}

// Keys that other requests than plain writes have made.
const (
	hinted  = "hinted"  // the last node has missed it
	expired = "expired" // had a TTL of a second
	counter = "counter" // 42
	once    = "once"    // written with an idempotency key
	locked  = "locked"  // a transaction has committed the value "committed", and still locks the key
	lease   = "leader"
)

// The requests with idempotency keys.
func writeOnce() *pb.WriteKeyValueRequest {
	return &pb.WriteKeyValueRequest{TenantId: tenant, Key: once, Value: []byte("first"), IdempotencyKey: "write-1"}
}

func incrementOnce() *pb.IncrementKeyValueRequest {
	return &pb.IncrementKeyValueRequest{
		TenantId: tenant, Key: counter, Initial: 40, Delta: 2, IdempotencyKey: "increment-1",
	}
}

func transactOnce() *pb.TransactRequest {
	return &pb.TransactRequest{TenantId: tenant, IdempotencyKey: "transaction-1", Then: []*pb.Step{
		{Kind: pb.Step_KIND_INCREMENT, Key: "from", Delta: -5},
		{Kind: pb.Step_KIND_INCREMENT, Key: "to", Delta: 5},
	}}
}

// observed is what the release told its clients, who may have kept it.
type observed struct {
	Versions     map[string]string // of the keys that exist, by their quoted name
	FencingToken int64
	PageToken    string // of ListKeys, after one key with the prefix "page/"
	ResumeToken  string // of WatchKeys

	// The following fields are 0 before cluster version 3.
	RevokedBefore int64 // for the subject revokedSubject
	Stamp         int64 // of one write and one transaction
	Horizon       int64 // of storage-1
}

const (
	observedFile   = "observed.json"
	revokedSubject = "former-employee"
)

// wantEntries checks all keys as of a stage.
func wantEntries(t *testing.T, client pb.CoordinatorServiceClient, last stage) (versions map[string]string) {
	t.Helper()
	want := map[string]entry{counter: {value: "42"}, once: {value: "first"}}
	for _, e := range entries(t) {
		if _, known := want[e.key]; e.stage <= last {
			want[e.key] = e
		} else if !known {
			want[e.key] = entry{}
		}
	}
	versions = map[string]string{}
	for key, e := range want {
		got, err := client.ReadKeyValue(t.Context(), &pb.ReadKeyValueRequest{TenantId: tenant, Key: key, Raw: true})
		switch {
		case e.value == "" && harness.ReasonOf(err) == "KEY_NOT_FOUND":
		case err != nil || e.value == "" || !bytes.Equal(got.Value, []byte(e.value)) || got.Type != e.kind ||
			got.ExpiresAtMs != e.expires:
			t.Errorf("%q is %.200v, %v; want %.200v", key, got.String(), err, fmt.Sprintf("%+v", e))
		default:
			versions[fmt.Sprintf("%q", key)] = got.Version
		}
	}
	limits := must.Value(client.GetTenantLimits(t.Context(), &pb.GetTenantLimitsRequest{TenantId: tenant}))(t)
	if limits.GetSet().GetStoredBytes() != tenantBytes {
		t.Errorf("the limits are %v", limits)
	}
	return versions
}
