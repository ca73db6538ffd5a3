package grpcapi

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/fakeengine"
	"github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

// updating returns an engine that keeps keys and leases in memory and counts changes.
func updating() *script {
	var mu sync.Mutex
	states := map[string]coord.State{}
	changes := int64(0)
	return &script{update: func(r coord.UpdateRequest) (coord.UpdateResult, error) {
		mu.Lock()
		defer mu.Unlock()
		key := r.Tenant + "/" + r.Key
		if r.Lease {
			key = "lease " + key
		}
		found := states[key]
		next, answer := r.Update(found, time.Now())
		if next.Kind != coord.MutationNone {
			changes++
			found = coord.State{
				Exists:  next.Kind == coord.MutationSet,
				Value:   next.Value,
				Expires: next.Expires,
				Change:  coord.ChangeID{Timestamp: changes},
			}
			states[key] = found
		}
		return coord.UpdateResult{Response: answer, Change: found.Change, Replicas: 2, Level: r.Level}, nil
	}}
}

func ifAbsent() *coordinatorpb.Condition {
	return &coordinatorpb.Condition{Test: &coordinatorpb.Condition_Absent{Absent: true}}
}

func ifVersion(v string) *coordinatorpb.Condition {
	return &coordinatorpb.Condition{Test: &coordinatorpb.Condition_Version{Version: v}}
}

// currentIn returns the current value in the details of an error.
func currentIn(t *testing.T, err error) *coordinatorpb.CurrentValue {
	t.Helper()
	for _, d := range status.Convert(err).Details() {
		if c, ok := d.(*coordinatorpb.CurrentValue); ok {
			return c
		}
	}
	t.Fatalf("%v has no current value", err)
	return nil
}

func TestConditionalWrites(t *testing.T) {
	client := startClient(t, updating())
	ctx := testContext(t)
	write := &coordinatorpb.WriteKeyValueRequest{TenantId: "t", Key: "k", Value: []byte("one"), Condition: ifAbsent()}
	first, err := client.WriteKeyValue(ctx, write)
	if err != nil || first.Version == "" || first.Consistency != "quorum" || first.ReplicaCount != 2 {
		t.Fatalf("%v, %v", first, err)
	}
	_, err = client.WriteKeyValue(ctx, write)
	failureOf(t, err).want(t, codes.FailedPrecondition, "CONDITION_NOT_MET", "not_applied")
	if c := currentIn(t, err); string(c.Value) != "one" || c.Version != first.Version || c.Absent || c.ValueOmitted {
		t.Errorf("current value %v", c)
	}
	second, err := client.WriteKeyValue(ctx, &coordinatorpb.WriteKeyValueRequest{
		TenantId: "t", Key: "k", Value: []byte("two"), Condition: ifVersion(first.Version),
	})
	if err != nil || second.Version == first.Version {
		t.Fatalf("%v, %v", second, err)
	}
	remove := &coordinatorpb.DeleteKeyValueRequest{TenantId: "t", Key: "k", Condition: ifVersion(first.Version)}
	_, err = client.DeleteKeyValue(ctx, remove)
	failureOf(t, err).want(t, codes.FailedPrecondition, "CONDITION_NOT_MET", "not_applied")
	remove.Condition = ifVersion(second.Version)
	if _, err := client.DeleteKeyValue(ctx, remove); err != nil {
		t.Fatal(err)
	}
	_, err = client.DeleteKeyValue(ctx, remove)
	if c := currentIn(t, err); !c.Absent || c.Version != "" {
		t.Errorf("current value %v", c)
	}
}

// Batches and the pipeline give the same responses as single RPCs.
func TestConditionsOfBatchesAndPipelines(t *testing.T) {
	client := startClient(t, updating())
	ctx := testContext(t)
	batch, err := client.BatchWrite(ctx, &coordinatorpb.BatchWriteRequest{
		TenantId: "t", Items: []*coordinatorpb.BatchWriteItem{
			{Key: "k", Value: []byte("5"), Condition: ifAbsent()},
			{Key: "other", Delete: true, Condition: ifVersion("1-1")},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	created := batch.Results[0]
	rejected := batch.Results[1].Status
	if created.Response.GetVersion() == "" || rejected.GetReason() != "CONDITION_NOT_MET" ||
		!rejected.GetCurrent().GetAbsent() {
		t.Fatalf("%v", batch)
	}
	stream, err := client.Pipeline(ctx)
	if err != nil {
		t.Fatal(err)
	}
	ask := func(op *coordinatorpb.PipelineOperation) *coordinatorpb.PipelineAnswer {
		t.Helper()
		op.TenantId = "t"
		op.Key = "k"
		err := stream.Send(&coordinatorpb.PipelineRequest{Operations: []*coordinatorpb.PipelineOperation{op}})
		if err != nil {
			t.Fatal(err)
		}
		response, err := stream.Recv()
		if err != nil {
			t.Fatal(err)
		}
		return response.Answers[0]
	}
	a := ask(&coordinatorpb.PipelineOperation{Kind: kindWrite, Condition: ifAbsent()})
	if a.Status.GetReason() != "CONDITION_NOT_MET" || string(a.Status.Current.GetValue()) != "5" ||
		a.Status.Current.Version != created.Response.Version {
		t.Errorf("%v", a)
	}
	increment := &coordinatorpb.PipelineOperation{
		Kind: coordinatorpb.PipelineOperation_KIND_INCREMENT, Delta: -3, Min: new(int64(0)),
	}
	if a := ask(increment); string(a.Value) != "2" || a.Version == "" || a.Status != nil {
		t.Errorf("%v", a)
	}
	if a := ask(increment); a.Status.GetReason() != "OUT_OF_BOUNDS" || string(a.Status.Current.GetValue()) != "2" ||
		a.Value != nil {
		t.Errorf("%v", a)
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
}

// The errors of a batch stay below the size that gRPC clients accept by default.
func TestLargeRejectionsOfABatch(t *testing.T) {
	full := coord.State{Exists: true, Value: make([]byte, 4<<10), Change: coord.ChangeID{Timestamp: 1}}
	client := startClient(t, &script{update: func(r coord.UpdateRequest) (coord.UpdateResult, error) {
		_, answer := r.Update(full, time.Now())
		return coord.UpdateResult{Response: answer}, nil
	}})
	items := make([]*coordinatorpb.BatchWriteItem, 1000)
	for i := range items {
		items[i] = &coordinatorpb.BatchWriteItem{Key: "k", Condition: ifAbsent()}
	}
	batch, err := client.BatchWrite(testContext(t), &coordinatorpb.BatchWriteRequest{TenantId: "t", Items: items})
	if err != nil {
		t.Fatal(err)
	}
	first, last := batch.Results[0].Status.Current, batch.Results[999].Status.Current
	if len(first.Value) != 4<<10 || !last.ValueOmitted || last.Value != nil || batch.SizeVT() > defaultResponse {
		t.Errorf("%d bytes; first value %d bytes, last %d", batch.SizeVT(), len(first.Value), len(last.Value))
	}
}

func TestIncrementKeyValue(t *testing.T) {
	client := startClient(t, updating())
	ctx := testContext(t)
	r := &coordinatorpb.IncrementKeyValueRequest{TenantId: "t", Key: "stock", Delta: -2, Initial: 3, Min: new(int64(0))}
	if a, err := client.IncrementKeyValue(ctx, r); err != nil || a.Value != 1 || a.Version == "" || a.Key != "stock" {
		t.Fatalf("%v, %v", a, err)
	}
	_, err := client.IncrementKeyValue(ctx, r)
	failureOf(t, err).want(t, codes.FailedPrecondition, "OUT_OF_BOUNDS", "not_applied")
	if c := currentIn(t, err); string(c.Value) != "1" {
		t.Errorf("current value %v", c)
	}
	_, err = client.WriteKeyValue(ctx, &coordinatorpb.WriteKeyValueRequest{
		TenantId: "t", Key: "stock", Value: []byte("many"), KeepTtl: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	_, err = client.IncrementKeyValue(ctx, r)
	failureOf(t, err).want(t, codes.FailedPrecondition, "NOT_A_NUMBER", "not_applied")
}

func TestLeases(t *testing.T) {
	client := startClient(t, updating())
	ctx := testContext(t)
	a, err := client.AcquireLease(ctx, &coordinatorpb.AcquireLeaseRequest{
		TenantId: "t", Name: "leader", Holder: "a", TtlMs: 60_000,
	})
	if err != nil || a.FencingToken <= 0 || a.TtlMs != 60_000 {
		t.Fatalf("%v, %v", a, err)
	}
	_, err = client.AcquireLease(ctx, &coordinatorpb.AcquireLeaseRequest{TenantId: "t", Name: "leader"})
	f := failureOf(t, err)
	f.want(t, codes.FailedPrecondition, "LEASE_HELD", "not_applied")
	if f.metadata["holder"] != "a" || f.retryIn <= 0 {
		t.Errorf("metadata %v, retry in %v", f.metadata, f.retryIn)
	}
	_, err = client.ReleaseLease(ctx, &coordinatorpb.ReleaseLeaseRequest{
		TenantId: "t", Name: "leader", FencingToken: a.FencingToken,
	})
	if err != nil {
		t.Fatal(err)
	}
	b, err := client.AcquireLease(ctx, &coordinatorpb.AcquireLeaseRequest{TenantId: "t", Name: "leader"})
	if err != nil || b.FencingToken <= a.FencingToken || b.TtlMs != 15_000 {
		t.Errorf("%v, %v; want a token above %d", b, err, a.FencingToken)
	}
}

func TestContentionAsksForARetry(t *testing.T) {
	client := startClient(t, &script{update: func(coord.UpdateRequest) (coord.UpdateResult, error) {
		return coord.UpdateResult{}, &coord.WriteError{Outcome: coord.NotApplied, Err: coord.ErrContention}
	}})
	_, err := client.WriteKeyValue(testContext(t), &coordinatorpb.WriteKeyValueRequest{
		TenantId: "t", Key: "k", Condition: ifAbsent(),
	})
	f := failureOf(t, err)
	f.want(t, codes.Aborted, "CONTENTION", "not_applied")
	if f.retryIn <= 0 {
		t.Error("no RetryInfo")
	}
}

// newer gives a message a field that no version knows.
func newer[M proto.Message](m M) M {
	m.ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 999, protowire.VarintType), 1))
	return m
}

func TestChangesWithUnknownFieldsAreRejected(t *testing.T) {
	_, conn := start(t, entry.Options{
		Engine: fakeengine.Parts(&script{read: func(context.Context, coord.ReadRequest) (coord.ReadResult, error) {
			return coord.ReadResult{}, nil
		}}),
	})
	client := coordinatorpb.NewCoordinatorServiceClient(conn)
	ctx := testContext(t)
	rejected := func(what string, err error) {
		t.Helper()
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "field 999") {
			t.Errorf("%s: %v", what, err)
		}
	}
	service := coordinatorpb.File_coordinatorpb_coordinator_proto.Services().Get(0)
	for i := range service.Methods().Len() {
		m := service.Methods().Get(i)
		if m.IsStreamingClient() || entry.MethodNamed(string(m.Name())).ReadOnly() {
			continue
		}
		kind, err := protoregistry.GlobalTypes.FindMessageByName(m.Input().FullName())
		if err != nil {
			t.Fatal(err)
		}
		rejected(string(m.Name()), conn.Invoke(ctx, "/"+string(service.FullName())+"/"+string(m.Name()),
			newer(kind.New().Interface()), kind.New().Interface()))
	}
	_, err := client.BatchWrite(ctx, &coordinatorpb.BatchWriteRequest{
		TenantId: "t", Items: []*coordinatorpb.BatchWriteItem{{Key: "k"}, {Key: "l", Condition: newer(ifAbsent())}},
	})
	rejected("a condition in a batch", err)
	_, err = client.ReadKeyValue(ctx, newer(&coordinatorpb.ReadKeyValueRequest{TenantId: "t", Key: "k"}))
	if err != nil {
		t.Errorf("read: %v", err)
	}
}

func TestPipelinedFieldsAreNotIgnored(t *testing.T) {
	_, conn := start(t, entry.Options{
		Engine: fakeengine.Parts(&script{read: func(context.Context, coord.ReadRequest) (coord.ReadResult, error) {
			return coord.ReadResult{}, nil
		}}),
	})
	p := openPipe(t, testContext(t), conn)
	type operation = coordinatorpb.PipelineOperation
	const write, remove, read, increment = 1, 2, 3, 4
	for name, op := range map[string]*operation{
		"an unknown field":           newer(&operation{Kind: write}),
		"an unknown condition field": {Kind: remove, Condition: newer(ifVersion("1-1"))},
		"an empty condition":         {Kind: write, Condition: &coordinatorpb.Condition{}},
		"an empty version":           {Kind: remove, Condition: ifVersion("")},
		"an unknown kind":            {Kind: 99},
		"a write with a bound":       {Kind: write, Max: new(int64(0))},
		"a delete with a value":      {Kind: remove, Value: []byte("v")},
		"a delete with a TTL":        {Kind: remove, TtlSeconds: 1},
		"an increment with a value":  {Kind: increment, Value: []byte("1")},
		"a read with a condition":    {Kind: read, Condition: ifAbsent()},
	} {
		op.TenantId = "t"
		op.Key = "k"
		p.send(op)
		if a := p.next(); a.Status.GetReason() != "INVALID_REQUEST" {
			t.Errorf("%s: %v", name, a)
		}
	}
	p.send(newer(&operation{Kind: read, TenantId: "t", Key: "k"}))
	if a := p.next(); a.Status != nil {
		t.Errorf("a read with an unknown field: %v", a)
	}
}
