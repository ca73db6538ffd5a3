package cli

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/pairdb/coordinator/ops/test/support/tier"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func TestLeaseRun(t *testing.T) {
	var released atomic.Int64
	addr := (&server{other: func(q any) (any, error) {
		if r, ok := q.(*pb.ReleaseLeaseRequest); ok {
			released.Store(r.GetFencingToken())
			return &pb.ReleaseLeaseResponse{}, nil
		}
		return &pb.AcquireLeaseResponse{FencingToken: 42}, nil
	}}).start(t)
	run(t, addr, "input ", "lease", "run", "n", "--", "sh", "-c", "cat; echo $PAIRDB_FENCING_TOKEN; exit 7").expect(t,
		7, "input 42\n", "")
	if released.Load() != 42 {
		t.Errorf("released the lease with token %d, want 42", released.Load())
	}
	for command, code := range map[string]int{"/no/such/command": 127, "no-such-command": 127, t.TempDir(): 126} {
		o := run(t, addr, "", "lease", "run", "n", "--", command)
		if o.code != code || !strings.Contains(o.stderr, command) {
			t.Errorf("%+v, want exit %d", o, code)
		}
	}
	run(t, addr, "", "lease", "run", "n", "--", "sh", "-c", "kill -9 $$").expect(t, 128+9, "", "")
}

// WatchLease sends a free lease, a holder, a heartbeat and a new value, and then fails for good.
func (s *server) WatchLease(_ *pb.GetLeaseRequest, stream grpc.ServerStreamingServer[pb.GetLeaseResponse]) error {
	held := &pb.HeldLease{Holder: "a", FencingToken: 7}
	for _, l := range []*pb.HeldLease{nil, held, held, {Holder: "a", FencingToken: 7, Value: "x:1"}} {
		if err := stream.Send(&pb.GetLeaseResponse{Lease: l}); err != nil {
			return err
		}
	}
	return failure(codes.NotFound, "TENANT_NOT_FOUND", "", "gone")
}

func TestLeaseFollow(t *testing.T) {
	run(t, new(server).start(t), "", "lease", "get", "n", "-follow").
		expect(t, 3, "free\nheld 7 a -\nheld 7 a x:1\n", "error: gone (TENANT_NOT_FOUND)\n")
}

func TestLeaseRunWaits(t *testing.T) {
	var requests atomic.Int64
	addr := (&server{other: func(q any) (any, error) {
		if _, ok := q.(*pb.ReleaseLeaseRequest); ok {
			return &pb.ReleaseLeaseResponse{}, nil
		}
		if requests.Add(1) > 2 {
			return &pb.AcquireLeaseResponse{FencingToken: 42}, nil
		}
		s, err := status.Convert(failure(codes.FailedPrecondition, "LEASE_HELD", "not_applied", "lease held")).
			WithDetails(&errdetails.RetryInfo{RetryDelay: durationpb.New(20 * time.Millisecond)})
		if err != nil {
			return nil, err
		}
		return nil, s.Err()
	}}).start(t)
	run(t, addr, "", "lease", "run", "-wait", "n", "--", "echo", "done").
		expect(t, 0, "done\n", "waiting: another holder has the lease n for up to 20ms, unless it renews it\n")
}

func TestLeaseRunStopsTheCommand(t *testing.T) {
	held := failure(codes.FailedPrecondition, "LEASE_HELD", "not_applied", "lease held: another holder has it for 1s")
	var requests atomic.Int64
	addr := (&server{other: func(any) (any, error) {
		if requests.Add(1) == 1 {
			return &pb.AcquireLeaseResponse{FencingToken: 42}, nil
		}
		return nil, held
	}}).start(t)
	// On a busy machine, the lease may also be lost because the renewal is late.
	if o := run(t, addr, "", "lease", "run", "-ttl", "3s", "n", "--", "sleep", "60"); o.code != 4 ||
		!strings.HasPrefix(o.stderr, "error: the lease n was lost, and sleep was stopped: ") {
		t.Errorf("%+v", o)
	}
	run(t, addr, "", "lease", "run", "n", "--", "echo", "never").
		expect(t, 4, "", "error: lease held: another holder has it for 1s (LEASE_HELD, outcome not_applied: "+
			"it had no effect)\n")
}

func TestLeaseRunFailsOnALateGrant(t *testing.T) {
	const ttl = 100 * time.Millisecond
	addr := (&server{other: func(q any) (any, error) {
		if _, ok := q.(*pb.AcquireLeaseRequest); !ok {
			return &pb.GetLeaseResponse{}, nil // The client looks for a lease to give back.
		}
		time.Sleep(ttl)
		return &pb.AcquireLeaseResponse{FencingToken: 42}, nil
	}}).start(t)
	o := run(t, addr, "", "lease", "run", "-ttl", ttl.String(), "n", "--", "echo", "never")
	if o.code == 0 || o.out != "" || !strings.Contains(o.stderr, "granted too late") {
		t.Errorf("%+v", o)
	}
}

func TestExitCodeOfConditions(t *testing.T) {
	for reason, code := range map[string]int{"CONDITION_NOT_MET": 4, "OUT_OF_BOUNDS": 4, "NOT_A_NUMBER": 1} {
		addr := (&server{other: func(any) (any, error) {
			return nil, failure(codes.FailedPrecondition, reason, "not_applied", "no")
		}}).start(t)
		if o := run(t, addr, "", "incr", "k", "-5"); o.code != code || !strings.Contains(o.stderr, reason) {
			t.Errorf("%s: %+v", reason, o)
		}
	}
}

// Integers are numbers in JSON, except for fencing tokens, which many programs would round.
func TestIntegersInJSON(t *testing.T) {
	addr := (&server{other: func(any) (any, error) {
		return &pb.AcquireLeaseResponse{Success: true, FencingToken: 1<<60 + 1, TtlMs: 15000}, nil
	}}).start(t)
	run(t, addr, "", "lease", "acquire", "n", "-json").
		expect(t, 0, "{\n  \"success\": true,\n  \"fencing_token\": \"1152921504606846977\",\n  \"ttl_ms\": 15000,\n"+
			"  \"waited_ms\": 0\n}\n", "")
}

// stalledOutput takes nothing until it is closed.
type stalledOutput chan struct{}

func (s stalledOutput) Write(p []byte) (int, error) {
	<-s
	return len(p), nil
}

// A service manager restarts the job only if the program ends.
func TestLeaseRunEndsAlthoughItsOutputIsStalled(t *testing.T) {
	tier.Long(t)
	var requests atomic.Int64
	addr := (&server{other: func(any) (any, error) {
		if requests.Add(1) == 1 {
			return &pb.AcquireLeaseResponse{FencingToken: 42}, nil
		}
		return nil, failure(codes.FailedPrecondition, "LEASE_HELD", "not_applied", "lease held")
	}}).start(t)
	output := make(stalledOutput)
	defer close(output)

	ended := make(chan int, 1)
	words := []string{"lease", "run", "-addr", addr, "-ttl", "3s", "n", "--", "sleep", "600"}
	go func() {
		ended <- Run(t.Context(), words, Env{Stdin: strings.NewReader(""), Stdout: output, Stderr: output})
	}()
	select {
	case code := <-ended:
		if code != ExitCondition {
			t.Errorf("the exit code is %d, want %d", code, ExitCondition)
		}
	case <-time.After(time.Minute):
		t.Error("the command does not end after the loss of its lease")
	}
}
