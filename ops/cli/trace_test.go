package cli

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const (
	oldVersion = "1795628564035671195@coordinator-1/1{coordinator-1:1}"
	newVersion = "1795628564071259317@coordinator-1/1{coordinator-1:2}"
)

func step(at int64, kind, node, what string, change func(*pb.TraceStep)) *pb.TraceStep {
	s := &pb.TraceStep{AtUs: at, Kind: kind, NodeId: node, What: what}
	if change != nil {
		change(s)
	}
	return s
}

func holds(version, relation string) func(*pb.TraceStep) {
	return func(s *pb.TraceStep) {
		s.Version = version
		s.Relation = relation
	}
}

func fails(with string) func(*pb.TraceStep) { return func(s *pb.TraceStep) { s.Error = with } }

// traces are examples of traces for all kinds of operations.
var traces = map[string]*pb.Trace{
	"trace-write.txt": {Version: newVersion, Steps: []*pb.TraceStep{
		step(20, "record", "", "reserve", nil),
		step(24, "send", "storage-2", "clocks", nil), step(25, "send", "storage-3", "clocks", nil),
		step(310, "reply", "storage-3", "clocks", holds(oldVersion, "dominated")),
		step(350, "reply", "storage-2", "clocks", holds("absent", "")),
		step(400, "recorded", "", "reserve", nil),
		step(402, "record", "", "assign", nil), step(640, "recorded", "", "assign", nil),
		step(644, "send", "storage-2", "send", nil), step(645, "send", "storage-3", "send", nil),
		step(646, "send", "storage-1", "send", nil),
		step(1100, "reply", "storage-2", "send", holds(newVersion, "same")),
		step(1180, "reply", "storage-1", "send", holds(newVersion, "same")),
		step(1181, "response", "", "", nil),
	}},
	"trace-conflict.txt": {Version: newVersion, Steps: []*pb.TraceStep{
		step(10, "send", "storage-2", "read", nil), step(11, "send", "storage-3", "read", nil),
		step(300, "reply", "storage-2",
			"read", holds("1795628564035671195@coordinator-2/1{coordinator-2:1}", "concurrent")),
		step(320, "reply", "storage-3", "read", holds(newVersion, "same")),
		step(322, "send", "storage-3", "fetch", nil),
		step(600, "reply", "storage-3", "fetch", holds(newVersion, "same")),
		step(602, "send", "storage-2", "repair", nil),
		step(990, "reply", "storage-2", "repair", holds(newVersion, "same")),
		step(991, "response", "", "", nil),
	}},
	"trace-dead.txt": {Version: newVersion, Steps: []*pb.TraceStep{
		step(0, "skip", "storage-1", "", fails("connection refused")),
		step(24, "send", "storage-2", "clocks", nil), step(25, "send", "storage-3", "clocks", nil),
		step(310, "reply", "storage-3", "clocks", holds("absent", "")),
		step(350, "reply", "storage-2", "clocks", holds("absent", "")),
		step(352, "hint", "storage-1", "", nil),
		step(353, "send", "storage-2", "send", nil), step(354, "send", "storage-3", "send", nil),
		step(800, "reply", "storage-3", "send", holds(newVersion, "same")),
		step(830, "reply", "storage-2", "send", holds(newVersion, "same")),
		step(831, "response", "", "", nil),
	}},
	"trace-hedge.txt": {Version: newVersion, Steps: []*pb.TraceStep{
		step(10, "send", "storage-2", "read", nil), step(11, "send", "storage-3", "read", nil),
		step(320, "reply", "storage-3", "read", holds(newVersion, "same")),
		step(2410, "send", "storage-1", "read", func(s *pb.TraceStep) { s.Hedge = true }),
		step(2800, "reply", "storage-1", "read", holds(newVersion, "same")),
		step(2801, "response", "", "", nil),
	}},
	"trace-failed.txt": {LeftOut: 3, Steps: []*pb.TraceStep{
		step(10, "send", "storage-2", "read", nil), step(11, "send", "storage-3", "read", nil),
		step(400, "reply", "storage-3", "read", fails("too many calls are waiting")),
		step(400, "response", "", "", nil),
		step(420, "reply", "storage-9", "read", nil), // its beginning was left out
	}},
}

func TestTraceIsDrawn(t *testing.T) {
	for name, trace := range traces {
		t.Run(name, func(t *testing.T) {
			var out strings.Builder
			if err := drawTrace(&out, trace); err != nil {
				t.Fatal(err)
			}
			golden(t, name, out.String())
		})
	}
}

// Put, get and delete request a trace only with -trace. They draw it on standard error,
// also for failed requests.
func TestTraceIsAskedForAndDrawn(t *testing.T) {
	asked := 0
	trail := func(ctx context.Context) {
		if md, _ := metadata.FromIncomingContext(ctx); len(md.Get("pairdb-trace")) == 1 {
			asked++
			text, err := proto.Marshal(traces["trace-hedge.txt"])
			if err != nil {
				t.Error(err)
			}
			if err := grpc.SetTrailer(ctx, metadata.Pairs("pairdb-trace-bin", string(text))); err != nil {
				t.Error(err)
			}
		}
	}
	s := &server{
		read: func(ctx context.Context, q *pb.ReadKeyValueRequest) (*pb.ReadKeyValueResponse, error) {
			trail(ctx)
			if q.GetKey() == "absent" {
				return nil, failure(codes.NotFound, "KEY_NOT_FOUND", "", "key not found")
			}
			return &pb.ReadKeyValueResponse{Value: []byte("value")}, nil
		},
		write: func(ctx context.Context, q *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
			trail(ctx)
			return &pb.WriteKeyValueResponse{Key: q.GetKey(), Consistency: "quorum", ReplicaCount: 2}, nil
		},
	}
	addr := s.start(t)
	run(t, addr, "", "get", "k").expect(t, ExitDone, "value", "")
	if asked != 0 {
		t.Error("a trace was asked for without -trace")
	}
	var drawn strings.Builder
	if err := drawTrace(&drawn, traces["trace-hedge.txt"]); err != nil {
		t.Fatal(err)
	}
	run(t, addr, "", "get", "-trace", "k").expect(t, ExitDone, "value", drawn.String())
	run(t, addr, "", "put", "k", "v", "-trace").expect(t, ExitDone, "stored k at quorum: 2 replicas\n", drawn.String())
	run(t, addr, "", "get", "-trace", "absent").expect(t, ExitNotFound,
		"", drawn.String()+"error: key not found (KEY_NOT_FOUND)\n")
}

func TestNoTraceIsSaid(t *testing.T) {
	s := &server{read: func(context.Context, *pb.ReadKeyValueRequest) (*pb.ReadKeyValueResponse, error) {
		return nil, failure(codes.InvalidArgument, "INVALID_REQUEST", "", "no")
	}}
	o := run(t, s.start(t), "", "get", "-trace", "k")
	if o.code != ExitFailed || !strings.Contains(o.stderr, "no trace: ") ||
		!strings.Contains(o.stderr, "INVALID_REQUEST") {
		t.Errorf("%+v", o)
	}
}

var rewrite = flag.Bool("rewrite", false, "write the golden files instead of comparing with them")

// golden compares output with a file in testdata.
func golden(t *testing.T, name, got string) {
	t.Helper()
	file := filepath.Join("testdata", name)
	if *rewrite {
		if err := os.WriteFile(file, []byte(got), 0o600); err != nil {
			t.Fatal(err)
		}
		return
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if got != string(want) {
		t.Errorf("got:\n%s\nwant, as in %s:\n%s", got, file, want)
	}
}

// explained returns a response for a level, with some nodes down.
func explained(level string, down ...string) *pb.ExplainResponse {
	a := &pb.ExplainResponse{
		TenantId: "shop", PartitionBy: "key", ReplicationFactor: 3,
		Key: "cart", Epoch: 4, Token: 0x4a5b000000000000, Consistency: level,
		HedgeAfterUs: 2400,
	}
	up := 0
	for i, id := range []string{"storage-2", "storage-3", "storage-1"} {
		r := &pb.ExplainedReplica{
			NodeId: id, Address: "10.0.0." + id[8:] + ":7000", Place: int32(i + 1), Standing: "preferred",
			LatencyUs: 310, P95Us: 820,
		}
		for _, gone := range down {
			if gone == id {
				r.Standing = "down"
				r.UnavailableReason = "connection refused"
				r.LatencyUs = 0
				r.P95Us = 0
				r.Hints = 12
			}
		}
		if r.UnavailableReason == "" {
			up++
		}
		a.Replicas = append(a.Replicas, r)
	}
	for _, l := range []struct {
		name string
		need int32
	}{{"one", 1}, {"quorum", 2}, {"all", 3}} {
		a.Levels = append(a.Levels, &pb.ExplainedLevel{Consistency: l.name, Need: l.need, Met: up >= int(l.need)})
	}
	return a
}

func TestExplain(t *testing.T) {
	slow := explained("quorum") // the node that hedges were made for is asked last
	slow.Replicas[0], slow.Replicas[2] = slow.Replicas[2], slow.Replicas[0]
	r := slow.Replicas[2]
	r.Standing = "slow"
	r.LatencyUs = 48_000
	r.P95Us = 95_000
	r.Outstanding = 3
	few := explained("quorum")
	few.Replicas = few.Replicas[:1]
	few.Levels[1].Met = false
	few.Levels[2].Met = false
	for name, answer := range map[string]*pb.ExplainResponse{
		"explain-well.txt": explained("quorum"),
		"explain-one.txt":  explained("one"),
		"explain-down.txt": explained("quorum", "storage-1"),
		"explain-lost.txt": explained("all", "storage-1"),
		"explain-few.txt":  few,
		"explain-slow.txt": slow,
	} {
		t.Run(name, func(t *testing.T) {
			addr := (&server{explain: func(q *pb.ExplainRequest) (*pb.ExplainResponse, error) {
				if q.GetTenantId() != "shop" || q.GetKey() != "cart" || q.GetConsistency() != "quorum" {
					t.Errorf("sent %v", q)
				}
				return answer, nil
			}}).start(t)
			o := run(t, addr, "", "explain", "-tenant", "shop", "-consistency", "quorum", "cart")
			if o.code != ExitDone || o.stderr != "" {
				t.Errorf("exit %d, %s", o.code, o.stderr)
			}
			golden(t, name, o.out)
		})
	}
}
