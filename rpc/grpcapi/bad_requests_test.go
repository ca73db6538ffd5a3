package grpcapi

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/test/support/fakeengine"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/internal/codec"
)

// badRequest is a request that must be rejected, and the reason. It must not reach the
// engine.
type badRequest struct {
	name   string
	method string
	send   any // a message, or the bytes of one
	reason string
}

// Invalid contents of text fields, by what is wrong with them.
var (
	badTexts = map[string]string{"NUL": "a\x00b", "no UTF-8": "a\xffb", "half a character": "a\xe2\x82"}
	badNames = map[string]string{
		"empty": "", "too long": strings.Repeat("n", 257), "NUL": "a\x00b", "no UTF-8": "a\xff", "line feed": "a\nb",
		"delete": "a\x7f", "C1 control": "a\u0085",
	}
	badTenants = with(badNames, "colon", "a:b")
	badKeys    = with(with(badTexts, "empty", ""), "too long", strings.Repeat("k", 1025))
	badRecords = with(badTexts, "too long", strings.Repeat("i", 257))
	badLevels  = map[string]string{
		"unknown": "two", "capitals": "QUORUM", "space": " one", "NUL": "one\x00", "no UTF-8": "\xff",
		"long": strings.Repeat("all", 1000), "number": "1",
	}
	badHosts = map[string]string{
		"empty": "", "space": "a b", "URL": "http://a", "port": "a:1", "brackets": "[::1]", "empty label": "a..b",
		"long label": strings.Repeat("a", 64), "too long": strings.Repeat("a.", 127) + "a", "NUL": "a\x00",
		"no UTF-8": "\xff", "slash": "a/b",
	}
	badTokens = map[string]string{
		"no base64": "%%%", "of nothing": "AAAA", "text": "next", "long": strings.Repeat("A", 5000), "no UTF-8": "\xff",
	}
	// Bytes that are not a message of any type.
	badBytes = map[string][]byte{
		"truncated field": {0x0a, 0x05, 'a'}, "endless number": {0x80, 0x80, 0x80}, "group without end": {0x0b},
		"wire type 7": {0x0f, 0x01}, "field 0": {0x02, 0x00},
		"overlong length": {0x0a, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01},
	}
)

func with(texts map[string]string, name, text string) map[string]string {
	more := map[string]string{name: text}
	for n, s := range texts {
		more[n] = s
	}
	return more
}

// goodRequests returns a valid request for each RPC.
func goodRequests() map[string]proto.Message {
	op := func(kind coordinatorpb.PipelineOperation_Kind) *coordinatorpb.PipelineRequest {
		return &coordinatorpb.PipelineRequest{
			Operations: []*coordinatorpb.PipelineOperation{{Kind: kind, TenantId: "t", Key: "k"}},
		}
	}
	return map[string]proto.Message{
		"WriteKeyValue":      &coordinatorpb.WriteKeyValueRequest{TenantId: "t", Key: "k"},
		"ReadKeyValue":       &coordinatorpb.ReadKeyValueRequest{TenantId: "t", Key: "k"},
		"DeleteKeyValue":     &coordinatorpb.DeleteKeyValueRequest{TenantId: "t", Key: "k"},
		"Pipeline":           op(coordinatorpb.PipelineOperation_KIND_WRITE),
		"Pipeline/read":      op(coordinatorpb.PipelineOperation_KIND_READ),
		"Pipeline/delete":    op(coordinatorpb.PipelineOperation_KIND_DELETE),
		"Pipeline/increment": op(coordinatorpb.PipelineOperation_KIND_INCREMENT),
		"IncrementKeyValue":  &coordinatorpb.IncrementKeyValueRequest{TenantId: "t", Key: "k", Delta: 1},
		"Transact": &coordinatorpb.TransactRequest{
			TenantId: "t", Then: []*coordinatorpb.Step{{Kind: coordinatorpb.Step_KIND_WRITE, Key: "k"}},
		},
		"AcquireLease": &coordinatorpb.AcquireLeaseRequest{TenantId: "t", Name: "n"},
		"ReleaseLease": &coordinatorpb.ReleaseLeaseRequest{TenantId: "t", Name: "n", FencingToken: 1},
		"GetLease":     &coordinatorpb.GetLeaseRequest{TenantId: "t", Name: "l"},
		"WatchLease":   &coordinatorpb.GetLeaseRequest{TenantId: "t", Name: "l"},
		"ListHotKeys":  &coordinatorpb.ListHotKeysRequest{TenantId: "t"},
		"ListLeases":   &coordinatorpb.ListLeasesRequest{TenantId: "t"},
		"BatchWrite": &coordinatorpb.BatchWriteRequest{
			TenantId: "t", Items: []*coordinatorpb.BatchWriteItem{{Key: "k"}},
		},
		"BatchRead":    &coordinatorpb.BatchReadRequest{TenantId: "t", Keys: []string{"k"}},
		"ListKeys":     &coordinatorpb.ListKeysRequest{TenantId: "t"},
		"QueryKeys":    &coordinatorpb.QueryKeysRequest{TenantId: "t"},
		"Explain":      &coordinatorpb.ExplainRequest{TenantId: "t", Key: "k"},
		"ScanKeys":     &coordinatorpb.ScanKeysRequest{TenantId: "t"},
		"WatchKeys":    &coordinatorpb.WatchKeysRequest{TenantId: "t"},
		"WatchTenants": &coordinatorpb.WatchTenantsRequest{Tenants: "*"},
		"ChangeWhere": &coordinatorpb.ChangeWhereRequest{
			TenantId: "t", Where: `[["a","=",1]]`, Scan: true, Delete: true,
		},
		"PlanNodeChange": &coordinatorpb.PlanNodeChangeRequest{
			Remove: &coordinatorpb.RemoveStorageNodeRequest{NodeId: "n"},
		},
		"RepairReplicas": &coordinatorpb.RepairReplicasRequest{TenantId: "t"},
		"CreateTenant":   &coordinatorpb.CreateTenantRequest{TenantId: "t"},
		"UpdateReplicationFactor": &coordinatorpb.UpdateReplicationFactorRequest{
			TenantId: "t", NewReplicationFactor: 3,
		},
		"GetTenant":         &coordinatorpb.GetTenantRequest{TenantId: "t"},
		"ListTenants":       &coordinatorpb.ListTenantsRequest{},
		"DeleteTenant":      &coordinatorpb.DeleteTenantRequest{TenantId: "t"},
		"GetTenantLimits":   &coordinatorpb.GetTenantLimitsRequest{TenantId: "t"},
		"SetTenant":         &coordinatorpb.SetTenantRequest{TenantId: "t", Frozen: new(true)},
		"SetTenantLimits":   &coordinatorpb.SetTenantLimitsRequest{TenantId: "t"},
		"AddStorageNode":    &coordinatorpb.AddStorageNodeRequest{NodeId: "n", Host: "h", Port: 1},
		"RemoveStorageNode": &coordinatorpb.RemoveStorageNodeRequest{NodeId: "n"},
		"ApplyZones":        &coordinatorpb.ApplyZonesRequest{},
		"AcceptOlderDisks":  &coordinatorpb.AcceptOlderDisksRequest{NodeIds: []string{"n"}},
		"RecoverMetadata": &coordinatorpb.RecoverMetadataRequest{
			Nodes: []*coordinatorpb.NodeAddress{{Host: "h", Port: 1}},
		},
		"ListStorageNodes":       &coordinatorpb.ListStorageNodesRequest{},
		"GetMigrationStatus":     &coordinatorpb.GetMigrationStatusRequest{MigrationId: "m"},
		"ListMigrations":         &coordinatorpb.ListMigrationsRequest{},
		"CancelMigration":        &coordinatorpb.CancelMigrationRequest{MigrationId: "m"},
		"GetStatus":              &coordinatorpb.GetStatusRequest{},
		"ListCoordinators":       &coordinatorpb.ListCoordinatorsRequest{},
		"GetUpgradeStatus":       &coordinatorpb.GetUpgradeStatusRequest{},
		"RevokeTokens":           &coordinatorpb.RevokeTokensRequest{TenantId: "t"},
		"CreateIndex":            &coordinatorpb.CreateIndexRequest{},
		"DeleteIndex":            &coordinatorpb.DeleteIndexRequest{},
		"EnforceUnique":          &coordinatorpb.EnforceUniqueRequest{},
		"ListIndexes":            &coordinatorpb.ListIndexesRequest{},
		"CompactNodes":           &coordinatorpb.CompactNodesRequest{},
		"ListRevocations":        &coordinatorpb.ListRevocationsRequest{},
		"SwitchIdempotencyStore": &coordinatorpb.SwitchIdempotencyStoreRequest{},
		"FinishUpgrade":          &coordinatorpb.FinishUpgradeRequest{},
		"BeginBackup":            &coordinatorpb.BeginBackupRequest{},
		"EndBackup": &coordinatorpb.EndBackupRequest{
			Snapshot: []byte(`{"mark":{"snapshot":1},"ring":[{}]}`),
		},
		"RecordBackup":   &coordinatorpb.RecordBackupRequest{ClusterId: "c"},
		"ExportVersions": &coordinatorpb.ExportVersionsRequest{TenantId: "t"},
		"UndoChanges": &coordinatorpb.UndoChangesRequest{
			TenantId: "t", Keyspace: "t", Changes: []*coordinatorpb.UndoChange{{Key: "k"}},
		},
		"ImportVersions": &coordinatorpb.ImportVersionsRequest{
			TenantId: "t", Versions: []*coordinatorpb.StoredVersion{storedExample()},
		},
	}
}

// methodNames returns the names of all RPCs.
func methodNames() (names []string) {
	for _, m := range coordinatorpb.CoordinatorService_ServiceDesc.Methods {
		names = append(names, m.MethodName)
	}
	for _, m := range coordinatorpb.CoordinatorService_ServiceDesc.Streams {
		names = append(names, m.StreamName)
	}
	return names
}

func storedExample() *coordinatorpb.StoredVersion {
	head := coord.Head{Timestamp: 5, Writer: coord.Writer{ID: "c", Incarnation: 1}, Clock: clockOf("c")}
	return &coordinatorpb.StoredVersion{Key: "k", Head: headcodec.AppendHead(nil, &head), Value: []byte("v")}
}

func badRequests() []badRequest {
	var all []badRequest
	const invalid = "INVALID_REQUEST"
	add := func(name, method string, reason string, change func(proto.Message)) {
		m := proto.Clone(goodRequests()[method])
		change(m)
		all = append(all, badRequest{method + ": " + name, method, m, reason})
	}
	// Each text field of every request, with each invalid content.
	spoil := func(field string, texts map[string]string) {
		for method, m := range goodRequests() {
			for name, text := range texts {
				if (method == "RepairReplicas" || method == "EnforceUnique") && field == "tenant_id" && text == "" {
					continue // it means all of them
				}
				if method == "CompactNodes" && field == "resume_token" {
					continue // Only the real engine can read this token, so the tests of erasure try a bad one.
				}
				if spoiled := proto.Clone(m); setText(spoiled, field, text) {
					all = append(all, badRequest{method + ": " + field + " " + name, method, spoiled, invalid})
				}
			}
		}
	}
	spoil("tenant_id", badTenants)
	spoil("key", badKeys)
	spoil("consistency", badLevels)
	spoil("idempotency_key", badRecords)
	spoil("node_id", badNames)
	spoil("migration_id", badNames)
	spoil("host", badHosts)
	spoil("name", badKeys)
	spoil("holder", badRecords)
	spoil("page_token", badTokens)
	spoil("resume_token", badTokens)
	spoil("prefix", with(badTexts, "too long", strings.Repeat("p", 1025)))
	for method, m := range goodRequests() {
		for name, raw := range badBytes {
			all = append(all, badRequest{method + ": " + name, method, raw, invalid})
			whole, err := proto.Marshal(m)
			if err != nil {
				panic(err)
			}
			all = append(all, badRequest{
				method + ": " + name + " behind a good request", method, append(whole, raw...), invalid,
			})
		}
	}
	for _, rf := range []int32{-1, 11, math.MaxInt32, math.MinInt32} {
		add(fmt.Sprint("replication factor ", rf), "CreateTenant", "INVALID_REPLICATION_FACTOR", func(m proto.Message) {
			m.(*coordinatorpb.CreateTenantRequest).ReplicationFactor = rf
		})
		add(fmt.Sprint("replication factor ", rf), "UpdateReplicationFactor",
			"INVALID_REPLICATION_FACTOR", func(m proto.Message) {
				m.(*coordinatorpb.UpdateReplicationFactorRequest).NewReplicationFactor = rf
			})
	}
	add("replication factor 0", "UpdateReplicationFactor", "INVALID_REPLICATION_FACTOR", func(m proto.Message) {
		m.(*coordinatorpb.UpdateReplicationFactorRequest).NewReplicationFactor = 0
	})
	for _, n := range []int32{-1, math.MinInt32} {
		add(fmt.Sprint("page size ", n), "ListKeys", invalid, func(m proto.Message) {
			m.(*coordinatorpb.ListKeysRequest).PageSize = n
		})
		add(fmt.Sprint("page size ", n), "ListTenants", invalid, func(m proto.Message) {
			m.(*coordinatorpb.ListTenantsRequest).PageSize = n
		})
	}
	for _, mark := range []string{"mark", "{}", `{"at":-1,"epoch":1}`, `{"at":1,"epoch":1,"nodes":{"n":[-1,0]}}`} {
		add("mark "+mark, "BeginBackup", invalid, func(m proto.Message) {
			m.(*coordinatorpb.BeginBackupRequest).PreviousMark = []byte(mark)
		})
		add("snapshot "+mark, "EndBackup", invalid, func(m proto.Message) {
			m.(*coordinatorpb.EndBackupRequest).Snapshot = []byte(mark)
		})
		add("snapshot "+mark, "ExportVersions", invalid, func(m proto.Message) {
			m.(*coordinatorpb.ExportVersionsRequest).Snapshot = []byte(mark)
		})
		add("mark "+mark, "ExportVersions", invalid, func(m proto.Message) {
			m.(*coordinatorpb.ExportVersionsRequest).Since = []byte(mark)
		})
	}
	for name, nodes := range map[string][]*coordinatorpb.NodeAddress{
		"no nodes": nil, "no host": {{Port: 1}}, "no port": {{Host: "h"}},
	} {
		add(name, "RecoverMetadata", invalid, func(m proto.Message) {
			m.(*coordinatorpb.RecoverMetadataRequest).Nodes = nodes
		})
	}
	add("no nodes", "AcceptOlderDisks", invalid, func(m proto.Message) {
		m.(*coordinatorpb.AcceptOlderDisksRequest).NodeIds = nil
	})
	for name, id := range badNames {
		add("node "+name, "AcceptOlderDisks", invalid, func(m proto.Message) {
			m.(*coordinatorpb.AcceptOlderDisksRequest).NodeIds = []string{"n", id}
		})
	}
	for name, zone := range badNames {
		if zone != "" {
			add("zone "+name, "AddStorageNode", invalid, func(m proto.Message) {
				m.(*coordinatorpb.AddStorageNodeRequest).Zone = zone
			})
		}
	}
	for _, n := range []int32{0, -1, 65536, math.MinInt32} {
		add(fmt.Sprint("port ", n), "AddStorageNode", invalid, func(m proto.Message) {
			m.(*coordinatorpb.AddStorageNodeRequest).Port = n
		})
	}
	for _, n := range []int32{-1, 4097, math.MaxInt32} {
		add(fmt.Sprint("virtual nodes ", n), "AddStorageNode", invalid, func(m proto.Message) {
			m.(*coordinatorpb.AddStorageNodeRequest).VirtualNodes = n
		})
	}
	for _, n := range []int64{-2, 1<<50 + 1, math.MinInt64, math.MaxInt64} {
		add(fmt.Sprint("operations ", n), "SetTenantLimits", invalid, func(m proto.Message) {
			m.(*coordinatorpb.SetTenantLimitsRequest).OperationsPerSecond = &n
		})
		add(fmt.Sprint("bytes ", n), "SetTenantLimits", invalid, func(m proto.Message) {
			m.(*coordinatorpb.SetTenantLimitsRequest).BytesPerSecond = &n
		})
		add(fmt.Sprint("concurrency ", n), "SetTenantLimits", invalid, func(m proto.Message) {
			m.(*coordinatorpb.SetTenantLimitsRequest).Concurrency = &n
		})
	}
	large := make([]byte, coord.MaxValueBytes+1)
	add("value too large", "WriteKeyValue", invalid, func(m proto.Message) {
		m.(*coordinatorpb.WriteKeyValueRequest).Value = large
	})
	add("value too large", "Pipeline", invalid, func(m proto.Message) {
		m.(*coordinatorpb.PipelineRequest).Operations[0].Value = large
	})
	add("values too large", "BatchWrite", invalid, func(m proto.Message) {
		m.(*coordinatorpb.BatchWriteRequest).Items[0].Value = large
	})
	add("no items", "BatchWrite", invalid, func(m proto.Message) { m.(*coordinatorpb.BatchWriteRequest).Items = nil })
	add("no keys", "BatchRead", invalid, func(m proto.Message) { m.(*coordinatorpb.BatchReadRequest).Keys = nil })
	add("too many items", "BatchWrite", invalid, func(m proto.Message) {
		m.(*coordinatorpb.BatchWriteRequest).Items = make([]*coordinatorpb.BatchWriteItem, entry.MaxBatchItems+1)
	})
	add("too many keys", "BatchRead", invalid, func(m proto.Message) {
		m.(*coordinatorpb.BatchReadRequest).Keys = make([]string, coord.MaxReadKeys+1)
	})
	add("too many operations", "Pipeline", invalid, func(m proto.Message) {
		m.(*coordinatorpb.PipelineRequest).Operations = make([]*coordinatorpb.PipelineOperation, maxPipelineMessage+1)
	})
	for name, change := range map[string]func(*coordinatorpb.ImportVersionsRequest){
		"too many versions": func(m *coordinatorpb.ImportVersionsRequest) {
			m.Versions = make([]*coordinatorpb.StoredVersion, entry.MaxBatchItems+1)
		},
		"value too large":      func(m *coordinatorpb.ImportVersionsRequest) { m.Versions[0].Value = large },
		"as_new":               func(m *coordinatorpb.ImportVersionsRequest) { m.AsNew = true },
		"plan":                 func(m *coordinatorpb.ImportVersionsRequest) { m.Plan = true },
		"only_absent":          func(m *coordinatorpb.ImportVersionsRequest) { m.OnlyAbsent = true },
		"no head":              func(m *coordinatorpb.ImportVersionsRequest) { m.Versions[0].Head = nil },
		"head of another form": func(m *coordinatorpb.ImportVersionsRequest) { m.Versions[0].Head[0]++ },
		"bytes behind the head": func(m *coordinatorpb.ImportVersionsRequest) {
			m.Versions[0].Head = append(m.Versions[0].Head, 0)
		},
		"deletion with a value": func(m *coordinatorpb.ImportVersionsRequest) {
			m.Versions[0].Head = headcodec.AppendHead(nil, &coord.Head{
				Timestamp: 1, Writer: coord.Writer{ID: "c"}, Tombstone: true,
			})
		},
		"second version without a key": func(m *coordinatorpb.ImportVersionsRequest) {
			m.Versions = append(m.Versions, &coordinatorpb.StoredVersion{Head: m.Versions[0].Head})
		},
	} {
		add(name, "ImportVersions", invalid, func(m proto.Message) { change(m.(*coordinatorpb.ImportVersionsRequest)) })
	}
	for name, change := range map[string]func(*coordinatorpb.UndoChangesRequest){
		"no keyspace": func(m *coordinatorpb.UndoChangesRequest) { m.Keyspace = "" },
		"no head":     func(m *coordinatorpb.UndoChangesRequest) { m.Changes[0].FromValue = []byte("v") },
		"bad head":    func(m *coordinatorpb.UndoChangesRequest) { m.Changes[0].ToHead = []byte("?") },
		"no checksum": func(m *coordinatorpb.UndoChangesRequest) { m.Changes[0].ToUndecided = true },
		"contents without a plan": func(m *coordinatorpb.UndoChangesRequest) {
			m.WithContents = true
		},
		"transaction without a key": func(m *coordinatorpb.UndoChangesRequest) {
			m.Transaction = new(coordinatorpb.UndoTransaction)
		},
		"transaction in a plan": func(m *coordinatorpb.UndoChangesRequest) {
			m.Plan = true
			m.Transaction = &coordinatorpb.UndoTransaction{IdempotencyKey: "i"}
		},
		"transaction with a repeated key": func(m *coordinatorpb.UndoChangesRequest) {
			m.Transaction = &coordinatorpb.UndoTransaction{IdempotencyKey: "i"}
			m.Changes = slices.Repeat(m.Changes, 2)
		},
		"too many contents": func(m *coordinatorpb.UndoChangesRequest) {
			m.Plan = true
			m.WithContents = true
			m.Changes = slices.Repeat(m.Changes, 33)
		},
		"too many changes": func(m *coordinatorpb.UndoChangesRequest) {
			for range coord.MaxTransactionKeys {
				m.Changes = append(m.Changes, m.Changes[0])
			}
		},
	} {
		add(name, "UndoChanges", invalid, func(m proto.Message) { change(m.(*coordinatorpb.UndoChangesRequest)) })
	}
	for _, kind := range []coordinatorpb.PipelineOperation_Kind{0, 5, 6, -1} {
		add(fmt.Sprint("kind ", kind), "Pipeline", invalid, func(m proto.Message) {
			m.(*coordinatorpb.PipelineRequest).Operations[0].Kind = kind
		})
	}
	// Conditions, by what is wrong with them.
	absent := &coordinatorpb.Condition{Test: &coordinatorpb.Condition_Absent{Absent: true}}
	for name, c := range map[string]*coordinatorpb.Condition{
		"empty condition":       {},
		"not absent":            {Test: &coordinatorpb.Condition_Absent{}},
		"not present":           {Test: &coordinatorpb.Condition_Present{}},
		"empty version":         {Test: &coordinatorpb.Condition_Version{}},
		"version of other form": {Test: &coordinatorpb.Condition_Version{Version: "1-2-3-4"}},
	} {
		add(name, "WriteKeyValue", invalid, func(m proto.Message) {
			m.(*coordinatorpb.WriteKeyValueRequest).Condition = c
		})
		add(name, "DeleteKeyValue", invalid, func(m proto.Message) {
			m.(*coordinatorpb.DeleteKeyValueRequest).Condition = c
		})
		add(name, "Pipeline", invalid, func(m proto.Message) {
			m.(*coordinatorpb.PipelineRequest).Operations[0].Condition = c
		})
		add(name, "BatchWrite", invalid, func(m proto.Message) {
			m.(*coordinatorpb.BatchWriteRequest).Items[0].Condition = c
		})
	}
	add("only if absent", "DeleteKeyValue", invalid, func(m proto.Message) {
		m.(*coordinatorpb.DeleteKeyValueRequest).Condition = absent
	})
	for name, change := range map[string]func(*coordinatorpb.WriteKeyValueRequest){
		"condition at one": func(m *coordinatorpb.WriteKeyValueRequest) {
			m.Condition = absent
			m.Consistency = "one"
		},
		"two lifetimes": func(m *coordinatorpb.WriteKeyValueRequest) {
			m.KeepTtl = true
			m.TtlSeconds = 1
		},
		"two expiries": func(m *coordinatorpb.WriteKeyValueRequest) {
			m.ExpiresAtMs = 1
			m.TtlSeconds = 1
		},
		"negative expiry": func(m *coordinatorpb.WriteKeyValueRequest) { m.ExpiresAtMs = -1 },
		"expiry in 2263":  func(m *coordinatorpb.WriteKeyValueRequest) { m.ExpiresAtMs = math.MaxInt64/1_000_000 + 1 },
	} {
		add(name, "WriteKeyValue", invalid, func(m proto.Message) { change(m.(*coordinatorpb.WriteKeyValueRequest)) })
	}
	add("bounds", "IncrementKeyValue", invalid, func(m proto.Message) {
		r := m.(*coordinatorpb.IncrementKeyValueRequest)
		r.Min = new(int64(1))
		r.Max = new(int64(0))
	})
	add("condition", "Pipeline/increment", invalid, func(m proto.Message) {
		m.(*coordinatorpb.PipelineRequest).Operations[0].Condition = absent
	})
	for _, ttl := range []int64{-1, 99, 24*60*60*1000 + 1, math.MaxInt64} {
		add(fmt.Sprint("ttl ", ttl), "AcquireLease", invalid, func(m proto.Message) {
			m.(*coordinatorpb.AcquireLeaseRequest).TtlMs = ttl
		})
	}
	for _, token := range []int64{0, -1} {
		add(fmt.Sprint("token ", token), "ReleaseLease", invalid, func(m proto.Message) {
			m.(*coordinatorpb.ReleaseLeaseRequest).FencingToken = token
		})
	}
	for _, token := range []int64{-1, 1} {
		add(fmt.Sprint("token without holder ", token), "AcquireLease", invalid, func(m proto.Message) {
			m.(*coordinatorpb.AcquireLeaseRequest).FencingToken = token
		})
	}
	return all
}

// setText sets a field by name, in the request or in its only operation. It returns
// false if the request does not use the field.
func setText(m proto.Message, field, text string) bool {
	switch r := m.(type) {
	case *coordinatorpb.PipelineRequest:
		if r.Operations[0].Kind == coordinatorpb.PipelineOperation_KIND_READ && field == "idempotency_key" {
			return false
		}
		return setText(r.Operations[0], field, text)
	case *coordinatorpb.BatchWriteRequest:
		if field == "key" || field == "idempotency_key" {
			return setText(r.Items[0], field, text)
		}
	case *coordinatorpb.ImportVersionsRequest:
		if field == "key" {
			return setText(r.Versions[0], field, text)
		}
	case *coordinatorpb.BatchReadRequest:
		if field == "key" {
			r.Keys[0] = text
			return true
		}
	}
	d := m.ProtoReflect().Descriptor().Fields().ByTextName(field)
	if d == nil || d.IsList() {
		return false
	}
	m.ProtoReflect().Set(d, protoreflect.ValueOfString(text))
	return true
}

// anyBytes sends bytes unchanged, and encodes everything else like its Codec.
type anyBytes struct{ encoding.CodecV2 }

func (c anyBytes) Marshal(v any) (mem.BufferSlice, error) {
	if raw, ok := v.([]byte); ok {
		return mem.BufferSlice{mem.SliceBuffer(raw)}, nil
	}
	return c.CodecV2.Marshal(v)
}

// ask sends a request of any kind and returns its error. For a batch or stream, that is
// the error of its only operation.
func ask(t *testing.T, ctx context.Context, conn *grpc.ClientConn, method string, send any) failure {
	t.Helper()
	status, err := deliver(ctx, conn, method, send)
	if status != nil {
		return failure{
			code:    codes.Code(status.Code),
			reason:  status.Reason,
			outcome: status.Outcome,
			message: status.Message,
			domain:  errorDomain,
		}
	}
	return failureOf(t, err)
}

// deliver sends a request of any kind. For a batch or stream it returns the status of
// the first operation.
func deliver(
	ctx context.Context, conn *grpc.ClientConn, method string, send any,
) (*coordinatorpb.OperationStatus, error) {
	method, _, _ = strings.Cut(method, "/")
	full := "/" + coordinatorpb.CoordinatorService_ServiceDesc.ServiceName + "/" + method
	force := grpc.ForceCodecV2(anyBytes{codec.New()})
	switch method {
	case "Pipeline":
		stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true, ClientStreams: true}, full, force)
		if err != nil {
			return nil, err
		}
		answer := new(coordinatorpb.PipelineResponse)
		_ = stream.SendMsg(send) // what went wrong shows in the response
		_ = stream.CloseSend()
		if err := stream.RecvMsg(answer); err != nil {
			return nil, err
		}
		return answer.Answers[0].Status, nil
	case "BatchWrite":
		answer := new(coordinatorpb.BatchWriteResponse)
		if err := conn.Invoke(ctx, full, send, answer, force); err != nil {
			return nil, err
		}
		return answer.Results[0].Status, nil
	case "BatchRead":
		answer := new(coordinatorpb.BatchReadResponse)
		if err := conn.Invoke(ctx, full, send, answer, force); err != nil {
			return nil, err
		}
		return answer.Results[0].Status, nil
	}
	return nil, conn.Invoke(ctx, full, send, new(coordinatorpb.GetStatusRequest), force)
}

// rejectToken is what an engine does with a resume token that it has not made. The gate does not
// know what they contain.
func rejectToken(context.Context, coord.WatchRequest, func(coord.WatchUpdate) error) error {
	return fmt.Errorf("%w: resume token", coord.ErrInvalidRequest)
}

func TestBadRequests(t *testing.T) {
	_, conn := start(t, entry.Options{Engine: fakeengine.Parts(&script{watch: rejectToken})})
	ctx := testContext(t)
	all := badRequests()
	for _, b := range all {
		f := ask(t, ctx, conn, b.method, b.send)
		if f.code != codes.InvalidArgument || f.reason != b.reason || f.domain != errorDomain {
			t.Errorf("%s: %v %s of %s (%s), want %v %s",
				b.name, f.code, f.reason, f.domain, f.message, codes.InvalidArgument, b.reason)
		}
		mutation := strings.HasPrefix(b.method, "WriteKey") || strings.HasPrefix(b.method, "DeleteKey")
		if mutation && f.outcome != "not_applied" {
			t.Errorf("%s: outcome %q, want not_applied", b.name, f.outcome)
		}
		if len(f.message) > 500 || strings.Contains(f.message, "\x00") {
			t.Errorf("%s: the message repeats what was sent: %q", b.name, f.message)
		}
	}
	t.Logf("%d bad requests", len(all))
	if len(all) < 300 {
		t.Errorf("only %d bad requests, want 300", len(all))
	}
	for _, method := range methodNames() {
		if goodRequests()[method] == nil {
			t.Errorf("no request of %s is tried", method)
		}
	}
}
