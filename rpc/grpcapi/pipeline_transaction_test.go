package grpcapi

import (
	"context"
	"errors"
	"io"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/golang-jwt/jwt/v5"
	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/fakeengine"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// transacting is an engine in which every key has the same value. Transactions of the tenant "locked" wait until their
// deadline, those of "slow" wait a second, and those of "broken" panic.
type transacting struct {
	instant
	runs atomic.Int64
	last atomic.Pointer[coord.TransactionRequest]
}

func (*transacting) KnownTenant(id string) (coord.Tenant, bool) { return coord.Tenant{ID: id}, true }

func (e *transacting) Transact(
	_ context.Context, _ coord.Meter, r coord.TransactionRequest,
) (coord.TransactionResult, error) {
	e.runs.Add(1)
	e.last.Store(&r)
	switch r.Tenant {
	case "locked":
		time.Sleep(time.Until(r.Deadline))
		return coord.TransactionResult{}, coord.Failed(coord.NotApplied, coord.ErrContention)
	case "slow":
		time.Sleep(time.Second)
	case "broken":
		panic("a bug")
	}
	state := coord.State{Exists: true, Value: e.value, Change: coord.ChangeID{Timestamp: 1}}
	get := func(string) (coord.State, bool) { return state, true }
	changes, response, err := r.Run(coord.ReadView{Get: get, Head: get, Now: time.Now()})
	return coord.TransactionResult{Response: response, Committed: len(changes) > 0}, err
}

func writing(key string) *pb.Step {
	return &pb.Step{Kind: pb.Step_KIND_WRITE, Key: key, Value: []byte("v")}
}

func reading(key string) *pb.Step { return &pb.Step{Kind: pb.Step_KIND_READ, Key: key} }

func carrying(t testing.TB, req *pb.TransactRequest) *pb.PipelineOperation {
	return &pb.PipelineOperation{Kind: kindTransact, TenantId: "t", Transaction: must.Value(req.MarshalVT())(t)}
}

func transactionOf(t testing.TB, id int, tenant string, steps ...*pb.Step) *pb.PipelineOperation {
	op := carrying(t, &pb.TransactRequest{Then: steps})
	op.Id = uint64(id)
	op.TenantId = tenant
	return op
}

func resultOf(t testing.TB, a *pb.PipelineAnswer) *pb.TransactResponse {
	t.Helper()
	if a.Status != nil {
		t.Fatalf("transaction %d: %v", a.Id, a.Status)
	}
	response := new(pb.TransactResponse)
	must.Succeed(t, proto.Unmarshal(a.Transaction, response))
	return response
}

func TestPipelinedTransactionRespondsLikeItsRPC(t *testing.T) {
	methods := make(chan string, 2)
	observe := func(c *entry.Call) { methods <- c.Method.Name + " " + c.Tenant }
	engine := &transacting{instant: instant{value: []byte("old")}}
	_, conn := start(t, entry.Options{Engine: fakeengine.Parts(engine), Observe: observe})
	steps := []*pb.Step{reading("a"), writing("b")}
	op := transactionOf(t, 0, "t", steps...)
	op.IdempotencyKey = "once"
	op.StampMs = 1_700_000_000_000
	p := openPipe(t, testContext(t), conn)
	p.send(op)
	got := resultOf(t, p.next())
	pipelined := engine.last.Load()

	request := &pb.TransactRequest{TenantId: "t", Then: steps, IdempotencyKey: "once", StampMs: op.StampMs}
	want := must.Value(pb.NewCoordinatorServiceClient(conn).Transact(testContext(t), request))(t)
	unary := engine.last.Load()
	if !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	sameKey := pipelined.IdempotencyKey == unary.IdempotencyKey && pipelined.Stamp == unary.Stamp
	if !sameKey || pipelined.Fingerprint != unary.Fingerprint {
		t.Errorf("the engine got %+v from the stream, and %+v from the RPC", pipelined, unary)
	}
	if pipelined, unary := <-methods, <-methods; pipelined != unary {
		t.Errorf("the transaction is reported as %s, and its RPC as %s", pipelined, unary)
	}
}

func TestInvalidPipelinedTransactionsDoNotRun(t *testing.T) {
	engine := new(transacting)
	_, conn := start(t, entry.Options{Engine: fakeengine.Parts(engine)})
	one := []*pb.Step{writing("k")}
	changed := func(change func(*pb.PipelineOperation)) *pb.PipelineOperation {
		op := transactionOf(t, 0, "t", one...)
		change(op)
		return op
	}
	newRange := &pb.Step{Kind: pb.Step_KIND_DELETE_RANGE, Range: newer(&pb.KeyRange{Prefix: "p"})}
	newTest := newer(&pb.Comparison{Key: "k", Test: &pb.Comparison_Absent{Absent: true}})
	large := &pb.Step{Kind: pb.Step_KIND_WRITE, Key: "k", Value: make([]byte, stream.TransactionBytes)}

	p := openPipe(t, testContext(t), conn)
	for name, op := range map[string]*pb.PipelineOperation{
		"empty":                 transactionOf(t, 0, "t"),
		"no tenant":             transactionOf(t, 0, "", one...),
		"too large":             transactionOf(t, 0, "t", large),
		"too many steps":        transactionOf(t, 0, "t", slices.Repeat(one, stream.TransactionElements+1)...),
		"newer operation":       newer(transactionOf(t, 0, "t", one...)),
		"newer request":         carrying(t, newer(&pb.TransactRequest{Then: one})),
		"newer comparison":      carrying(t, &pb.TransactRequest{Compare: []*pb.Comparison{newTest}, Then: one}),
		"newer step":            transactionOf(t, 0, "t", newer(writing("k"))),
		"newer range":           transactionOf(t, 0, "t", newRange),
		"inner tenant":          carrying(t, &pb.TransactRequest{TenantId: "other", Then: one}),
		"inner idempotency key": carrying(t, &pb.TransactRequest{IdempotencyKey: "i", Then: one}),
		"inner stamp":           carrying(t, &pb.TransactRequest{StampMs: 1, Then: one}),
		"malformed":             changed(func(op *pb.PipelineOperation) { op.Transaction = op.Transaction[:3] }),
		"key":                   changed(func(op *pb.PipelineOperation) { op.Key = "k" }),
		"condition":             changed(func(op *pb.PipelineOperation) { op.Condition = new(pb.Condition) }),
		"TTL":                   changed(func(op *pb.PipelineOperation) { op.TtlSeconds = 1 }),
		"in a write":            {Kind: kindWrite, TenantId: "t", Key: "k", Transaction: []byte{1}},
	} {
		p.send(op)
		if s := p.next().Status; s.GetReason() != "INVALID_REQUEST" || s.Outcome != "not_applied" {
			t.Errorf("%s: %v", name, s)
		}
	}
	if runs := engine.runs.Load(); runs != 0 {
		t.Errorf("%d transactions have run", runs)
	}
}

func TestPipelinedTransactionNeedsItsRights(t *testing.T) {
	_, conn := start(t, entry.Options{Engine: fakeengine.Parts(new(transacting)), Auth: testVerifier(t)})
	traced := transactionOf(t, 2, "shop", writing("k"))
	traced.Trace = true
	p := openPipe(t, withToken(t, testContext(t), time.Hour, jwt.MapClaims{"tenant_id": "shop"}), conn)
	p.send(transactionOf(t, 0, "shop", writing("k")), transactionOf(t, 1, "other", writing("k")), traced)
	for id, a := range p.take(3) {
		if want := []string{"", "FORBIDDEN", "FORBIDDEN"}[id]; a.Status.GetReason() != want || a.Trace != nil {
			t.Errorf("transaction %d: %v, want %q", id, a, want)
		}
	}
}

func TestWaitingTransactionsLeaveRoomOnTheStream(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		const most = 64
		_, conn := start(t, entry.Options{Engine: fakeengine.Parts(new(transacting))},
			Options{MaxPipelineOperations: most})
		p := openPipe(t, t.Context(), conn)
		began := time.Now()
		for i := range 2 * most {
			p.send(transactionOf(t, i, "locked", writing("k")))
		}
		read := &pb.PipelineOperation{Id: 1001, Kind: kindRead, TenantId: "locked", Key: "k"}
		p.send(transactionOf(t, 1000, "t", writing("k")), read)

		for served := 0; served < 2; {
			switch a := p.next(); {
			case a.Id >= 1000 && a.Status == nil:
				served++
			case a.Id >= 1000 || a.Status.GetReason() != "OVERLOADED" || a.Status.Outcome != "not_applied":
				t.Fatal(a)
			}
		}
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the transactions have delayed other operations by %v", waited)
		}
		time.Sleep(entry.DefaultTimeout)
	})
}

func TestEndedTransactionsHoldNothing(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		server, conn := start(t, entry.Options{Engine: fakeengine.Parts(new(transacting))},
			Options{MaxPipelineOperations: 4})
		p := openPipe(t, t.Context(), conn)
		for range 3 {
			for tenant, want := range map[string]string{
				"locked": "CONTENTION not_applied", "broken": "INTERNAL in_doubt", "t": " ",
			} {
				op := transactionOf(t, 0, tenant, writing("k"))
				op.TimeoutMs = 50
				began := time.Now()
				p.send(op)
				s := p.next().Status
				if s.GetReason()+" "+s.GetOutcome() != want || time.Since(began) > 50*time.Millisecond {
					t.Errorf("%s, after %v: %v", tenant, time.Since(began), s)
				}
			}
		}

		synctest.Wait()
		if l := server.service.gate.Limiter(); l.InFlight() != 0 || l.Bytes() != 0 {
			t.Errorf("%d operations and %d bytes are held", l.InFlight(), l.Bytes())
		}
	})
}

// A full stream replaces the responses of reads by an error that invites a retry.
func TestFullStreamKeepsTheResponseOfACommit(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		engine := &transacting{instant: instant{value: []byte(strings.Repeat("v", 3<<20))}}
		_, conn := start(t, entry.Options{Engine: fakeengine.Parts(engine)}, Options{MaxPipelineBytes: 1 << 20})
		p := openPipe(t, t.Context(), conn)
		p.send(transactionOf(t, 0, "slow", writing("k")), transactionOf(t, 1, "t", reading("a"), writing("b")))
		if value := resultOf(t, p.take(2)[1]).Results[0].Value; len(value) != len(engine.value) {
			t.Errorf("the response has %d bytes of the value", len(value))
		}
	})
}

func TestShutdownAnswersAPipelinedTransaction(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		server, conn := start(t, entry.Options{Engine: fakeengine.Parts(new(transacting))})
		p := openPipe(t, t.Context(), conn)
		p.send(transactionOf(t, 0, "slow", writing("k")))
		synctest.Wait()
		drained := make(chan error)
		go func() { drained <- server.service.gate.Traffic.Drain(t.Context()) }()
		synctest.Wait()

		p.send(transactionOf(t, 1, "t", writing("k")))
		answers := p.take(2)
		resultOf(t, answers[0])
		if s := answers[1].Status; s.GetReason() != "SHUTTING_DOWN" || s.Outcome != "not_applied" {
			t.Errorf("during the shutdown: %v", s)
		}
		if err := p.end(); errors.Is(err, io.EOF) {
			t.Error("the stream has ended without a reason")
		}
		must.Succeed(t, <-drained)
	})
}

// shrinking is a stream whose messages each have one operation less than the one before, and end with last.
type shrinking struct {
	endless
	t        testing.TB
	last     *pb.PipelineOperation
	messages []weak.Pointer[byte]
	kept     int // kept counts the messages that were still in memory when the stream ended.
}

func (s *shrinking) RecvMsg(m any) error {
	if s.left > 0 {
		operations := slices.Repeat([]*pb.PipelineOperation{{Kind: kindRead}}, s.left)
		s.raw = must.Value((&pb.PipelineRequest{Operations: append(operations, s.last)}).MarshalVT())(s.t)
		s.messages = append(s.messages, weak.Make(&s.raw[0]))
		return s.endless.RecvMsg(m)
	}

	s.raw = nil
	runtime.GC()
	for _, message := range s.messages {
		if message.Value() != nil {
			s.kept++
		}
	}
	return io.EOF
}

// No limit counts such messages, and a stream could keep one for each operation of its longest message.
func TestStreamKeepsNoEarlierMessages(t *testing.T) {
	server, _ := start(t, entry.Options{Engine: fakeengine.Parts(new(transacting))})
	data := make([]byte, 100)
	for name, last := range map[string]*pb.PipelineOperation{
		"transaction":            transactionOf(t, 0, "t", writing("k")),
		"transaction in a read":  {Kind: kindRead, Transaction: data},
		"value in a transaction": {Kind: kindTransact, Value: data},
		"value in a listing":     {Kind: kindList, Value: data},
	} {
		s := &shrinking{endless: endless{left: 10}, t: t, last: last}
		must.Succeed(t, newPipeline(server.service, s).run())
		if s.kept > 0 {
			t.Errorf("%s: %d messages stay in memory", name, s.kept)
		}
	}
}

func TestAllocationBudgetOfATransaction(t *testing.T) {
	if raceEnabled {
		t.Log("the race detector allocates; the budget is checked without it")
		return
	}
	const budget, messages = 80, 200
	present := func(key string) *pb.Comparison {
		return &pb.Comparison{Key: key, Test: &pb.Comparison_Present{Present: true}}
	}
	op := carrying(t, &pb.TransactRequest{
		Compare: []*pb.Comparison{present("a"), present("b")}, Then: []*pb.Step{writing("a"), writing("b")},
	})
	raw := must.Value((&pb.PipelineRequest{Operations: []*pb.PipelineOperation{op}}).MarshalVT())(t)
	engine := new(transacting)
	server := newServer(t, entry.Options{Engine: fakeengine.Parts(engine)})
	defer server.Stop(t.Context())

	allocations := testing.AllocsPerRun(1, func() {
		must.Succeed(t, newPipeline(server.service, &endless{raw: raw, left: messages}).run())
	})
	if runs := engine.runs.Load(); runs != 2*messages { // AllocsPerRun warms up with one more call.
		t.Fatalf("%d transactions have run, want %d", runs, 2*messages)
	}
	if each := allocations / messages; each > budget {
		t.Errorf("%.1f allocations, the budget is %d", each, budget)
	}
}
