package goclient

import (
	"bytes"
	"context"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/ops/cli"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func TestPatchCommandPrintsExactSums(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	e.put(t, "k", `{"n":9223372036854775807,"a":{"b":1.10}}`)
	run := commandLine(t, e)
	run(`patch k {"add":{"n":1,"a.b":1}}`, "", 0, `{"a.b":2.10,"n":9223372036854775808}`+"\n", "")
	run(`patch k {"remove":["a"]}`, "", 0, "{}\n", "")
	run("get k", "", 0, `{"n":9223372036854775808}`, "")
}

func TestPatchCommandAppliesOnceWithAnIdempotencyKey(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	e.put(t, "k", `{"n":0.10}`)
	run := commandLine(t, e)
	run(`patch k {"add":{"n":1}} -idempotency-key once`, "", 0, `{"n":1.10}`+"\n", "")
	run(`patch k {"add":{"n":1}} -idempotency-key once -json`, "", 0,
		"{\n  \"sums\": {\n    \"n\": 1.10\n  },\n  \"is_duplicate\": true\n}\n", "")
}

func TestPatchCommandHasTheExitCodesOfAnIncrement(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	e.put(t, "k", `{"n":"5"}`)
	run := commandLine(t, e)
	run(`patch absent {"set":{"n":1}}`, "", cli.ExitCondition, "", `error: condition not met: patch of "absent"`)
	run(`patch k {"where":{"n":5},"set":{"n":1}}`, "", cli.ExitCondition, "", "CONDITION_NOT_MET")
	run(`patch k {"add":{"n":1}}`, "", cli.ExitFailed, "", "NOT_A_NUMBER")
	run(`patch k {"n":1}`, "", cli.ExitFailed, "", `error: invalid request: patch has the unknown part "n"`)
	run("patch k", "", cli.ExitUsage, "", "KEY JSON")
}

func TestTransactCommandPrintsTheSumsOfPatches(t *testing.T) {
	t.Parallel()
	e := newEngine(t)
	e.put(t, "k", "{}")
	const file = `{"then": [{"kind": "patch", "key": "k", "patch": {"add": {"n": 9007199254740993}}},
		{"kind": "patch", "key": "k", "patch": {"set": {"text": "kind"}}}]}`
	commandLine(t, e)("transact -", file, 0, "patched k {\"n\":9007199254740993}\npatched k\n", "")

	address, _ := serve(t, e, "", nil)
	var out bytes.Buffer
	env := cli.Env{Stdin: strings.NewReader(file), Stdout: &out, Stderr: &out}
	cli.Run(testContext(t), []string{"transact", "-", "-json", "-addr", address}, env)
	if !strings.Contains(out.String(), `"n": 18014398509481986`) {
		t.Errorf("with -json: %s", &out)
	}
}

// refusalOfRelease6 returns the response of a coordinator of release 0.6.0 to a patch.
func refusalOfRelease6() error {
	refusal := &client.Error{
		Code: codes.InvalidArgument, Reason: "INVALID_REQUEST", Outcome: client.NotApplied,
		Message: "invalid request: field 13 of Step is unknown; " +
			"it may be a safeguard, so leave it out or upgrade the coordinator",
	}
	return refusal.GRPCStatus().Err()
}

// failing is a stream whose response is replaced by an error.
type failing struct {
	grpc.ClientStream
	err error
}

func (s failing) RecvMsg(m any) error {
	_ = s.ClientStream.RecvMsg(m)
	return s.err
}

// failingTransactions gives the first RPCs of transactions these errors, in order.
func failingTransactions(errs ...error) grpc.DialOption {
	return grpc.WithChainStreamInterceptor(func(
		ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string,
		open grpc.Streamer, options ...grpc.CallOption,
	) (grpc.ClientStream, error) {
		s, err := open(ctx, desc, cc, method, options...)
		if method == pb.CoordinatorService_Transact_FullMethodName && len(errs) > 0 {
			s = failing{s, errs[0]}
			errs = errs[1:]
		}
		return s, err
	})
}

func TestPatchCommandNamesTheReleaseThatItNeeds(t *testing.T) {
	t.Parallel()
	address, _ := serve(t, newEngine(t), "", nil)
	var out bytes.Buffer
	env := cli.Env{Stdout: &out, Stderr: &out, DialOptions: []grpc.DialOption{failingTransactions(refusalOfRelease6())}}
	code := cli.Run(testContext(t), []string{"patch", "k", `{"add": {"n": 1}}`, "-addr", address}, env)
	if code != cli.ExitFailed || !strings.Contains(out.String(), "patches need coordinators of release 0.7.0") {
		t.Errorf("exit %d, %s", code, &out)
	}
}
