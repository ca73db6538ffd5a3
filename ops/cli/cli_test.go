package cli

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/urfave/cli/v3"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/config"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/ops/test/support/virtualtime"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// server is a coordinator with responses chosen by the test. Calls without a
// function return UNIMPLEMENTED.
type server struct {
	pb.UnimplementedCoordinatorServiceServer
	explain func(*pb.ExplainRequest) (*pb.ExplainResponse, error)
	write   func(context.Context, *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error)
	read    func(context.Context, *pb.ReadKeyValueRequest) (*pb.ReadKeyValueResponse, error)
	delete  func(*pb.DeleteKeyValueRequest) (*pb.DeleteKeyValueResponse, error)
	keys    func(*pb.ListKeysRequest) (*pb.ListKeysResponse, error)
	watch   func(*pb.WatchKeysRequest) ([]*pb.WatchKeysResponse, error)
	compact func(*pb.CompactNodesRequest) (*pb.CompactNodesResponse, error)     // the last message
	export  func(*pb.ExportVersionsRequest) (*pb.ExportVersionsResponse, error) // the next message
	other   func(request any) (any, error)                                      // the rest

	pipelined atomic.Int64 // pipelined counts the reads and writes that came through Pipeline.
}

func (s *server) WriteKeyValue(ctx context.Context, q *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
	return s.write(ctx, q)
}

func (s *server) Explain(_ context.Context, q *pb.ExplainRequest) (*pb.ExplainResponse, error) {
	return s.explain(q)
}

func (s *server) ReadKeyValue(ctx context.Context, q *pb.ReadKeyValueRequest) (*pb.ReadKeyValueResponse, error) {
	return s.read(ctx, q)
}

func (s *server) DeleteKeyValue(_ context.Context, q *pb.DeleteKeyValueRequest) (*pb.DeleteKeyValueResponse, error) {
	return s.delete(q)
}

func (s *server) ListKeys(_ context.Context, q *pb.ListKeysRequest) (*pb.ListKeysResponse, error) {
	return s.keys(q)
}

// ScanKeys sends the pages of ListKeys.
func (s *server) ScanKeys(q *pb.ScanKeysRequest, stream grpc.ServerStreamingServer[pb.ScanKeysResponse]) error {
	for token := q.GetResumeToken(); ; {
		page, err := s.keys(&pb.ListKeysRequest{TenantId: q.GetTenantId(), Prefix: q.GetPrefix(), PageToken: token})
		if err != nil {
			return err
		}
		token = page.GetNextPageToken()
		err = stream.Send(&pb.ScanKeysResponse{Keys: page.GetKeys(), ResumeToken: token})
		if err != nil || token == "" {
			return err
		}
	}
}

func (s *server) ExportVersions(
	q *pb.ExportVersionsRequest, stream grpc.ServerStreamingServer[pb.ExportVersionsResponse],
) error {
	for {
		m, err := s.export(q)
		if err != nil {
			return err
		}
		if err := stream.Send(m); err != nil || m.GetResumeToken() == "" {
			return err
		}
		q.ResumeToken = m.GetResumeToken()
	}
}

// Pipeline gives the same responses as unary calls.
func (s *server) Pipeline(stream grpc.BidiStreamingServer[pb.PipelineRequest, pb.PipelineResponse]) error {
	if err := stream.SendHeader(nil); err != nil {
		return err
	}
	var sending sync.Mutex
	var answering sync.WaitGroup
	defer answering.Wait()
	for {
		request, err := stream.Recv()
		if err != nil {
			return nil
		}
		for _, op := range request.GetOperations() {
			if op.GetKind() != pb.PipelineOperation_KIND_DELETE {
				s.pipelined.Add(1)
			}
			answering.Go(func() {
				a := s.respond(stream.Context(), op)
				sending.Lock()
				defer sending.Unlock()
				_ = stream.Send(&pb.PipelineResponse{Answers: []*pb.PipelineAnswer{a}}) // the client may have gone
			})
		}
	}
}

func (s *server) respond(ctx context.Context, op *pb.PipelineOperation) *pb.PipelineAnswer {
	a := &pb.PipelineAnswer{Id: op.GetId()}
	var err error
	if op.GetKind() == pb.PipelineOperation_KIND_READ {
		var r *pb.ReadKeyValueResponse
		r, err = s.read(ctx, &pb.ReadKeyValueRequest{
			TenantId: op.GetTenantId(), Key: op.GetKey(), Consistency: op.GetConsistency(),
		})
		a.Value = r.GetValue()
		a.ExpiresAtMs = r.GetExpiresAtMs()
	} else if op.GetKind() == pb.PipelineOperation_KIND_DELETE {
		_, err = s.delete(&pb.DeleteKeyValueRequest{TenantId: op.GetTenantId(), Key: op.GetKey()})
	} else {
		_, err = s.write(ctx, &pb.WriteKeyValueRequest{
			TenantId: op.GetTenantId(), Key: op.GetKey(), Value: op.GetValue(),
			Consistency: op.GetConsistency(), IdempotencyKey: op.GetIdempotencyKey(), TtlSeconds: op.GetTtlSeconds(),
			Condition: op.GetCondition(), ExpiresAtMs: op.GetExpiresAtMs(),
		})
	}
	if err != nil {
		told := status.Convert(err)
		a.Status = &pb.OperationStatus{Code: int32(told.Code()), Message: told.Message()}
		for _, d := range told.Details() {
			if info, ok := d.(*errdetails.ErrorInfo); ok {
				a.Status.Reason = info.GetReason()
				a.Status.Outcome = info.GetMetadata()["outcome"]
			}
		}
	}
	return a
}

// start runs s until the test ends, and returns its address.
func (s *server) start(t *testing.T) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g := grpc.NewServer(grpc.MaxRecvMsgSize(remote.MaxMessageBytes))
	s.register(g)
	served := make(chan error, 1)
	go func() { served <- g.Serve(l) }()
	t.Cleanup(func() {
		g.Stop()
		if err := <-served; err != nil && !errors.Is(err, grpc.ErrServerStopped) { // Stop may come first
			t.Error(err)
		}
	})
	return l.Addr().String()
}

// register serves the API. Like a coordinator, it accepts a unary RPC if its client waits for that.
func (s *server) register(g *grpc.Server) {
	intercept := func(ctx context.Context, q any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
		if s.other != nil {
			return s.other(q)
		}
		return next(ctx, q)
	}
	desc := pb.CoordinatorService_ServiceDesc
	desc.Streams = slices.Clone(desc.Streams)
	for _, m := range desc.Methods {
		desc.Streams = append(desc.Streams, grpc.StreamDesc{
			StreamName: m.MethodName, Handler: func(_ any, stream grpc.ServerStream) error {
				if metadata.ValueFromIncomingContext(stream.Context(), "pairdb-expect") != nil {
					_ = stream.SendMsg(new(pb.PipelineResponse)) // RecvMsg fails, too
				}
				response, err := m.Handler(s, stream.Context(), stream.RecvMsg, intercept)
				if err != nil {
					return err
				}
				return stream.SendMsg(response)
			},
		})
	}
	desc.Methods = nil
	g.RegisterService(&desc, s)
}

// outcome is the result of a command.
type outcome struct {
	code        int
	out, stderr string
}

// run runs a command line against the coordinator at addr.
func run(t *testing.T, addr, stdin string, args ...string) outcome {
	t.Helper()
	var out, stderr bytes.Buffer
	env := Env{Stdin: strings.NewReader(stdin), Stdout: &out, Stderr: &stderr, Version: "1.2.3", Commit: "abc"}
	t.Setenv("COORDINATOR_ADDR", cmp.Or(addr, config.DefaultListen))
	t.Setenv("COORDINATOR_TOKEN", "from-env")
	code := Run(t.Context(), args, env)
	return outcome{code, out.String(), stderr.String()}
}

func (o outcome) expect(t *testing.T, code int, out, stderr string) {
	t.Helper()
	if o.code != code || o.out != out || o.stderr != stderr {
		t.Errorf("got exit %d\nout: %q\nerr: %q\nwant exit %d\nout: %q\nerr: %q",
			o.code, o.out, o.stderr, code, out, stderr)
	}
}

// shortReader is a pipe whose reader stops after the first write.
type shortReader struct{ first string }

func (r *shortReader) Write(text []byte) (int, error) {
	if r.first != "" {
		return 0, io.ErrClosedPipe
	}
	r.first = string(text)
	return len(text), nil
}

func TestHelpIsOneWrite(t *testing.T) {
	var pipe shortReader
	Run(t.Context(), []string{"help"}, Env{Stdout: &pipe, Stderr: io.Discard})
	if want := run(t, "", "", "help").out; pipe.first != want {
		t.Errorf("the first write is %q, want %q", pipe.first, want)
	}
}

func failure(code codes.Code, reason, outcome, message string) error {
	info := &errdetails.ErrorInfo{Reason: reason, Domain: "pairdb"}
	if outcome != "" {
		info.Metadata = map[string]string{"outcome": outcome}
	}
	s, err := status.New(code, message).WithDetails(info)
	if err != nil {
		return err
	}
	return s.Err()
}

// store is a coordinator that keeps one tenant's data in a map.
type store struct {
	mu     sync.Mutex
	values map[string][]byte
}

// all returns a copy of the data. A command that was interrupted may have left requests that the server still works on.
func (s *store) all() map[string][]byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.values)
}

func (s *store) server() *server {
	return &server{
		write: func(_ context.Context, q *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			if _, exists := s.values[q.GetKey()]; exists && q.GetCondition().GetAbsent() {
				return nil, failure(codes.FailedPrecondition, "CONDITION_NOT_MET", "not_applied", "the key exists")
			}
			s.values[q.GetKey()] = q.GetValue()
			return &pb.WriteKeyValueResponse{
				Success: true, Key: q.GetKey(), ReplicaCount: 2, Consistency: "quorum",
			}, nil
		},
		read: func(_ context.Context, q *pb.ReadKeyValueRequest) (*pb.ReadKeyValueResponse, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			value, ok := s.values[q.GetKey()]
			if !ok {
				return nil, failure(codes.NotFound, "KEY_NOT_FOUND", "", "key not found")
			}
			return &pb.ReadKeyValueResponse{Success: true, Key: q.GetKey(), Value: value}, nil
		},
		delete: func(q *pb.DeleteKeyValueRequest) (*pb.DeleteKeyValueResponse, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			delete(s.values, q.GetKey())
			return &pb.DeleteKeyValueResponse{
				Success: true, Key: q.GetKey(), ReplicaCount: 1, Consistency: "one", IsDuplicate: true,
			}, nil
		},
		keys: func(q *pb.ListKeysRequest) (*pb.ListKeysResponse, error) {
			s.mu.Lock()
			defer s.mu.Unlock()
			var keys []string
			for key := range s.values {
				if strings.HasPrefix(key, q.GetPrefix()) && key > q.GetPageToken() {
					keys = append(keys, key)
				}
			}
			slices.Sort(keys)
			const page = 3
			if len(keys) <= page {
				return &pb.ListKeysResponse{Keys: keys}, nil
			}
			return &pb.ListKeysResponse{Keys: keys[:page], NextPageToken: keys[page-1]}, nil
		},
	}
}

func newStore(values ...string) *store {
	s := &store{values: map[string][]byte{}}
	for i := 0; i < len(values); i += 2 {
		s.values[values[i]] = []byte(values[i+1])
	}
	return s
}

func TestPutGetDelete(t *testing.T) {
	s := newStore()
	addr := s.server().start(t)
	run(t, addr, "", "put", "k", "v").expect(t, 0, "stored k at quorum: 2 replicas\n", "")
	run(t, addr, "", "get", "k").expect(t, 0, "v", "")
	binary := "a\x00b\nc\xff\n"
	run(t, addr, binary, "put", "k", "-").expect(t, 0, "stored k at quorum: 2 replicas\n", "")
	run(t, addr, "", "get", "k").expect(t, 0, binary, "")
	run(t, addr, "", "put", "empty", "").expect(t, 0, "stored empty at quorum: 2 replicas\n", "")
	run(t, addr, "", "get", "empty").expect(t, 0, "", "")
	run(t, addr, "", "delete", "k").expect(t, 0, "deleted k at one: 1 replica, by an earlier attempt\n", "")
	run(t, addr, "", "get", "k").expect(t, 3, "", "error: key not found (KEY_NOT_FOUND)\n")
	run(t, addr, strings.Repeat("x", coord.MaxValueBytes+1), "put", "k", "-").
		expect(t, 1, "", "error: the value on standard input is longer than 10485760 bytes\n")
}

func TestJSONResponses(t *testing.T) {
	addr := newStore("k", "\xff\x00").server().start(t)
	o := run(t, addr, "", "get", "-json", "k")
	var got map[string]any
	if err := json.Unmarshal([]byte(o.out), &got); err != nil || o.code != 0 {
		t.Fatalf("%v: %+v", err, o)
	}
	_, noise := got["error_message"]
	if noise || got["key"] != "k" || got["value"] != "/wA=" || got["success"] != true || got["updated_at"] != 0.0 {
		t.Errorf("respond %v", got)
	}
}

// Flags can appear anywhere before "--", with one dash or two.
func TestFlagsAnywhere(t *testing.T) {
	var got *pb.WriteKeyValueRequest
	s := &server{write: func(_ context.Context, q *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
		got = q
		return &pb.WriteKeyValueResponse{}, nil
	}}
	addr := s.start(t)
	for _, line := range [][]string{
		{"put", "-tenant", "t", "--consistency=all", "-idempotency-key=i", "-k", "-v"},
		{"put", "-tenant=t", "-consistency", "all", "-idempotency-key", "i", "--", "-k", "-v"},
		{"put", "--tenant", "t", "-consistency", "all", "--idempotency-key=i", "--", "-k", "-v"},
		{"put", "-tenant", "t", "k", "-consistency", "all", "v", "--idempotency-key", "i"},
		{"put", "k", "-tenant", "t", "-consistency", "all", "-idempotency-key", "i", "--", "-v"},
	} {
		got = nil
		o := run(t, addr, "", line...)
		if slices.Contains(line, "-k") && !slices.Contains(line, "--") {
			if o.code != 2 || !strings.Contains(o.stderr, "put -- before arguments that begin with a dash") {
				t.Errorf("%q: %+v", line, o)
			}
			continue
		}
		if o.code != 0 || got.GetTenantId() != "t" || got.GetConsistency() != "all" || got.GetIdempotencyKey() != "i" ||
			strings.Trim(got.GetKey(), "-") != "k" || strings.Trim(string(got.GetValue()), "-") != "v" {
			t.Errorf("%q: %+v, sent %v", line, o, got)
		}
	}
	for _, odd := range []string{"-5", " -x", " -- ", "help", "h"} {
		o := run(t, addr, "", "put", odd, odd, "-tenant", "t")
		if o.code != 0 || got.GetKey() != odd || string(got.GetValue()) != odd || got.GetTenantId() != "t" {
			t.Errorf("%q: %+v, sent %v", odd, o, got)
		}
	}
	run(t, addr, "", "put", "k", "v")
	if got.GetTenantId() != "default" || got.GetConsistency() != "" || got.GetIdempotencyKey() != "" {
		t.Errorf("defaults: %v", got)
	}
}

func TestWrongUsage(t *testing.T) {
	for _, test := range []struct{ line, want string }{
		{"", "error: -dev, -config FILE or a command is required"},
		{"frobnicate", "error: unknown command \"frobnicate\"\n"},
		{"statsu", `error: unknown command "statsu"; did you mean "status"?`},
		{"help statsu", `error: unknown command "statsu"; did you mean "status"?`},
		{"tenant", "error: tenant needs a command"},
		{"tenant frobnicate", `error: unknown command "frobnicate"`},
		{
			"put k",
			"error: put takes the arguments KEY VALUE, got 1\n" +
				"Usage: coordinator put [flags] KEY VALUE (-h for details)\n",
		},
		{"get", "error: get takes the arguments KEY, got 0"},
		{"get a b", "error: get takes the arguments KEY, got 2"},
		{"status now", `error: status takes no arguments, got "now"`},
		{"get -nope k", "error: unknown flag \"-nope\" (put -- before arguments that begin with a dash)"},
		{"get -x k", "error: unknown flag \"-x\" (put"},
		{"get -tennant k", `error: unknown flag "-tennant"; did you mean "-tenant"?`},
		{"get -addr", "error: flag needs an argument: -addr"},
		{"get -addr nowhere k", `error: -addr "nowhere" is not HOST:PORT`},
		{
			"incr -consistency all k",
			`error: invalid value "all" for flag -consistency: this command always uses quorum`,
		},
		{"get -consistency most k", `error: -consistency "most" is unknown; use one, quorum or all`},
		{
			"get -timeout soon k",
			"error: invalid value \"soon\" for flag -timeout: want a duration such as 500ms, 15s or 2h\n",
		},
		{"get -timeout 5 k", "error: invalid value \"5\" for flag -timeout: want a duration"},
		{"get -json=maybe k", "error: invalid value \"maybe\" for flag -json: want true or false\n"},
		{"lease release n -token abc", "error: invalid value \"abc\" for flag -token: want an integer\n"},
		{"lease acquire n -ttl 10ms", "error: invalid value \"10ms\" for flag -ttl: must be between 100ms and 24h\n"},
		{"lease run n -ttl 25h true", "error: invalid value \"25h\" for flag -ttl: must be between 100ms and 24h\n"},
		{"get -timeout 0s k", "error: -timeout must be positive"},
		{"get -cert c.pem k", "error: -cert and -key need each other"},
		{"tenant create -rf many t", "error: invalid value \"many\" for flag -rf: want an integer\n"},
		{"tenant create -rf 0 t", "error: invalid value \"0\" for flag -rf: a key needs at least 1 replica"},
		{
			"tenant create -rf 3000000000 t",
			"error: invalid value \"3000000000\" for flag -rf: the number is out of range\n",
		},
		{"tenant set-rf t many", `error: N must be an integer, not "many"`},
		{"node add n nowhere", `error: "nowhere" is not HOST:PORT`},
		{"node add n h:0", "error: \"h:0\" is not HOST:PORT with a port between 1 and 65535"},
		{"load -concurrency 0 -", "error: invalid value \"0\" for flag -concurrency: must be between 1 and 10000"},
		{"dump -concurrency 0", "error: invalid value \"0\" for flag -concurrency: must be between 1 and 10000"},
		{"bench -mix most", "error: -mix must be write, read, mixed or a percentage"},
		{"bench -mix 101", "error: -mix must be write, read, mixed or a percentage"},
		{"bench -workers 0", "error: -workers must be between 1 and 1000"},
		{"bench -duration 0s", "error: -duration must be positive"},
		{"version -addr x:1", `error: unknown flag "-addr"`},
	} {
		o := run(t, "127.0.0.1:1", "", strings.Fields(test.line)...)
		if o.code != ExitUsage || o.out != "" || !strings.HasPrefix(o.stderr, test.want) {
			t.Errorf("%q: %+v, want exit 2 and %s", test.line, o, test.want)
		}
	}
}

// TestEmptyFlagsAreRejected gives every flag of every command an empty value, in each way.
func TestEmptyFlagsAreRejected(t *testing.T) {
	tier.Long(t)
	harmless := []string{
		"zone", "storage zone", "storage ops-listen", "storage trace-endpoint", "keys prefix", "keys start", "keys end",
		"watch prefix", "dump prefix", "lease list prefix",
		"top prefix", "du prefix", "token read", "undo issuer",
	}
	// The command lines are parsed and checked, but do nothing.
	parse := func(args ...string) error {
		in := newInvocation(args, Env{Stdout: io.Discard, Stderr: io.Discard})
		root := in.root()
		_ = root.Walk(func(c *cli.Command) error {
			c.Action = func(context.Context, *cli.Command) error { return nil }
			return nil
		})
		return root.Run(t.Context(), append([]string{"coordinator"}, args...))
	}
	flags := 0
	var visit func(path []string, c *cli.Command)
	visit = func(path []string, c *cli.Command) {
		least, _ := argumentCount(c.ArgsUsage)
		for _, f := range c.Flags {
			flags++
			name := f.Names()[0]
			check := func(mention string, given ...string) {
				t.Helper()
				args := slices.Concat(path, given, slices.Repeat([]string{"x"}, least))
				err := parse(args...)
				rejected := errors.As(err, new(*usageError)) && strings.Contains(err.Error(), mention)
				allowed := slices.Contains(harmless, strings.Join(append(slices.Clone(path), name), " "))
				if (allowed && err != nil) || (!allowed && !rejected) {
					t.Errorf("%q, %s is empty: %v", args, mention, err)
				}
			}
			check("-"+name, "-"+name+"=")
			documented := f.(cli.DocGenerationFlag)
			if documented.TakesValue() {
				check("-"+name, "-"+name, "")
			}
			for _, variable := range documented.GetEnvVars() {
				t.Setenv(variable, "")
				check(variable)
				os.Unsetenv(variable)
			}
		}
		for _, next := range c.Commands {
			visit(append(slices.Clone(path), next.Name), next)
		}
	}
	visit(nil, newInvocation(nil, Env{}).root())
	if flags < 100 {
		t.Errorf("only %d flags were found", flags)
	}
	for _, args := range []string{"put k v -ttl 0", "incr k -ttl 0s"} {
		if err := parse(strings.Fields(args)...); !errors.As(err, new(*usageError)) {
			t.Errorf("%s: %v", args, err)
		}
	}
}

func TestHelpEverywhere(t *testing.T) {
	lines := []string{""}
	for _, c := range newInvocation(nil, Env{}).root().Commands {
		lines = append(lines, " "+c.Name)
		for _, sub := range c.Commands {
			lines = append(lines, " "+c.Name+" "+sub.Name)
		}
	}
	for _, line := range lines {
		for _, help := range []string{"-h", "--help", "-help"} {
			args := append(strings.Fields(line), help)
			o := run(t, "127.0.0.1:1", "", args...)
			if o.code != 0 || o.stderr != "" || !strings.HasPrefix(o.out, "Usage: coordinator"+line) {
				t.Errorf("%q: %+v", args, o)
			}
			for text := range strings.Lines(o.out) {
				if len(text) > 81 || (strings.Contains(text, " --") && !strings.Contains(text, "-- ")) {
					t.Errorf("%q: a long line, or a flag with two dashes: %s", args, text)
				}
			}
		}
	}
	if direct, asked := run(t, "", "", "put", "-h"), run(t, "", "", "help", "put"); direct != asked {
		t.Errorf("help put: %+v", asked)
	}
}

func TestHelpShowsWhatMatters(t *testing.T) {
	for line, text := range map[string]struct{ has, lacks []string }{
		"-h":        {[]string{"-config FILE", "\nCluster:\n", "  status ", "  put, set "}, nil},
		"tenant -h": {[]string{"  set-rf "}, []string{"  put"}},
		"get k -h": {
			[]string{"Print a value", "-consistency LEVEL", "-addr HOST:PORT", "[$COORDINATOR_ADDR]"},
			[]string{"from-env", "-idempotency-key"},
		},
		"tenant delete -h": {[]string{"-addr"}, []string{"-idempotency-key", "-consistency", "-tenant"}},
		"backup -h":        {[]string{"default: all tenants"}, []string{`"default"`}},
		"restore -h":       {[]string{"default: all tenants", "-merge"}, []string{`"default"`}},
		"dump -h":          {[]string{"  -out FILE, -o FILE "}, nil},
	} {
		o := run(t, "", "", strings.Fields(line)...)
		for _, want := range text.has {
			if !strings.Contains(o.out, want) {
				t.Errorf("%s lacks %q:\n%s", line, want, o.out)
			}
		}
		for _, no := range text.lacks {
			if strings.Contains(o.out, no) {
				t.Errorf("%s contains %q:\n%s", line, no, o.out)
			}
		}
	}
}

func TestShellCompletion(t *testing.T) {
	for _, test := range []struct{ line, want string }{
		{"", "status:"},
		{"tenant", "delete:"},
		{"put -ten", "-tenant:"},
		{"put --ten", "--tenant:"},
		{"-con", "-config:"},
	} {
		o := run(t, "", "", append(strings.Fields(test.line), "--generate-shell-completion")...)
		if o.code != 0 || !strings.Contains("\n"+o.out, "\n"+test.want) {
			t.Errorf("%q: %+v", test.line, o)
		}
	}
	for _, shell := range []string{"bash", "zsh", "fish"} {
		o := run(t, "", "", "completion", shell)
		if o.code != 0 || !strings.Contains(o.out, "--generate-shell-completion") {
			t.Errorf("%s: %+v", shell, o)
		}
	}
}

func TestErrorsSayReasonAndOutcome(t *testing.T) {
	for _, test := range []struct {
		err  error
		code int
		want string
	}{
		{
			failure(codes.Unavailable, "QUORUM_NOT_REACHED", "in_doubt",
				"write at quorum: 1 of 2 required\nreplicas responded"), 1,
			"error: write at quorum: 1 of 2 required replicas responded (QUORUM_NOT_REACHED, outcome in_doubt: " +
				"a write may or may not have taken effect)\n",
		},
		{failure(codes.ResourceExhausted, "OVERLOADED", "not_applied", "overloaded"), 1,
			"error: overloaded (OVERLOADED, outcome not_applied: it had no effect)\n"},
		{failure(codes.NotFound, "TENANT_NOT_FOUND", "not_applied", "tenant not found"), 3,
			"error: tenant not found (TENANT_NOT_FOUND, outcome not_applied: it had no effect)\n"},
		{status.Error(codes.Internal, "bug"), 1, "error: bug (INTERNAL)\n"},
		{status.Error(codes.Unimplemented, "not yet"), 1, "error: not yet (UNIMPLEMENTED)\n"},
	} {
		s := &server{write: func(context.Context, *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
			return nil, test.err
		}}
		run(t, s.start(t), "", "put", "k", "v").expect(t, test.code, "", test.want)
	}
}

func TestUnreachableCoordinatorIsNamed(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	addr := l.Addr().String()
	l.Close()
	o := run(t, addr, "", "get", "k")
	if o.code != 1 || strings.Count(o.stderr, "\n") != 1 ||
		!strings.HasPrefix(o.stderr, "error: cannot reach the coordinator at "+addr+": ") ||
		!strings.Contains(o.stderr, "-addr") {
		t.Errorf("%+v", o)
	}
}

func TestSlowCoordinatorTimesOut(t *testing.T) {
	s := &server{write: func(ctx context.Context, _ *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}}
	addr := s.start(t)
	run(t, addr, "", "put", "-timeout", "50ms", "k", "v").
		expect(t, 1, "", "error: no response from "+addr+
			" within 50ms (-timeout) (DEADLINE_EXCEEDED, outcome in_doubt: a write may or may not have taken effect)\n")
}

func TestInterruptedCommand(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	s := &server{write: func(ctx context.Context, _ *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
		cancel()
		<-ctx.Done()
		return nil, ctx.Err()
	}}
	addr := s.start(t)
	for _, line := range [][]string{{"put", "k", "v"}, {"put", "k", "-"}, {"load", "-"}} {
		stdin, never := io.Pipe() // nothing comes
		var stderr bytes.Buffer
		t.Setenv("COORDINATOR_ADDR", addr)
		code := Run(ctx, line, Env{Stdin: stdin, Stdout: io.Discard, Stderr: &stderr})
		if code != 1 || !strings.HasSuffix(stderr.String(), "error: interrupted\n") {
			t.Errorf("%q: exit %d, %s", line, code, &stderr)
		}
		never.Close()
	}
}

func TestTokens(t *testing.T) {
	var got []string
	s := &server{read: func(ctx context.Context, _ *pb.ReadKeyValueRequest) (*pb.ReadKeyValueResponse, error) {
		md, _ := metadata.FromIncomingContext(ctx)
		got = md.Get("authorization")
		return &pb.ReadKeyValueResponse{}, nil
	}}
	addr := s.start(t)
	run(t, addr, "", "get", "k").expect(t, 0, "", "")
	if !slices.Equal(got, []string{"Bearer from-env"}) {
		t.Errorf("authorization %q", got)
	}
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte(" from-file\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	run(t, addr, "", "get", "-token-file", file, "k").expect(t, 0, "", "")
	if !slices.Equal(got, []string{"Bearer from-file"}) {
		t.Errorf("authorization %q", got)
	}
	o := run(t, addr, "", "get", "-token-file", file+".absent", "k")
	if o.code != 1 || !strings.Contains(o.stderr, "read -token-file") {
		t.Errorf("%+v", o)
	}
	if o := run(t, addr, "", "get", "-ca", file, "k"); o.code != 1 ||
		!strings.Contains(o.stderr, "no PEM certificate") {
		t.Errorf("%+v", o)
	}
}

// The requests and output of the commands for tenants, nodes, migrations and status.
func TestAdministration(t *testing.T) {
	node := &pb.StorageNodeInfo{
		NodeId: "storage-1", Host: "10.0.0.1", Port: 7000, Status: "active", VirtualNodes: 150, KeysCount: 12,
		DiskUsagePercent: 3.25,
	}
	migration := &pb.GetMigrationStatusResponse{
		MigrationId: "m1", Type: "node_addition", NodeId: "storage-4", Status: "in_progress",
		Progress: &pb.MigrationProgress{KeysMigrated: 5, TotalKeys: 10, Percentage: 50}, StartedAt: 1767225600,
		ErrorMessage: "it waits",
	}
	tenant := &pb.GetTenantResponse{
		TenantId: "t", ReplicationFactor: 3, PartitionBy: "key", CreatedAt: 1767225600, UpdatedAt: 1767225601,
	}
	coordinators := &pb.ListCoordinatorsResponse{Coordinators: []*pb.CoordinatorInfo{
		{NodeId: "coordinator-1", Version: "9", StartedAt: 1767225600},
		{NodeId: "coordinator-2", Version: "8", StartedAt: 1767225601},
	}}
	tests := []struct {
		line   string
		answer any
		sent   string
		out    string
	}{
		{"tenant create t -rf 5", &pb.CreateTenantResponse{TenantId: "t", ReplicationFactor: 5},
			`tenant_id:"t" replication_factor:5`, "created tenant t, replication factor 5\n"},
		{"tenant create t", &pb.CreateTenantResponse{TenantId: "t", ReplicationFactor: 3},
			`tenant_id:"t"`, "created tenant t, replication factor 3\n"},
		{"tenant set t -frozen", &pb.SetTenantResponse{TenantId: "t", Frozen: true},
			`tenant_id:"t" frozen:true`, "tenant t: frozen=true audit=false closed=false\n"},
		{"tenant set t -audit=false", &pb.SetTenantResponse{TenantId: "t"},
			`tenant_id:"t" audit:false`, "tenant t: frozen=false audit=false closed=false\n"},
		{"tenant get t", tenant, `tenant_id:"t"`,
			"TENANT  REPLICAS  PARTITION  FROZEN  CLOSED  AUDIT  CREATED               UPDATED\n" +
				"t       3         key        false   false   false  2026-01-01T00:00:00Z  2026-01-01T00:00:01Z\n"},
		{
			"tenant list", &pb.ListTenantsResponse{Tenants: []*pb.GetTenantResponse{tenant}},
			`page_size:500 include_sizes:true`,
			"TENANT  REPLICAS  PARTITION  FROZEN  CLOSED  AUDIT  CREATED               UPDATED               SIZE\n" +
				"t       3         key        false   false   false  2026-01-01T00:00:00Z  2026-01-01T00:00:01Z  -\n",
		},
		{
			"tenant set-rf t 2",
			&pb.UpdateReplicationFactorResponse{
				TenantId: "t", OldReplicationFactor: 3, NewReplicationFactor: 2, MigrationId: "m1",
			},
			`tenant_id:"t" new_replication_factor:2`, "tenant t: replication factor 2, was 3; migration m1\n",
		},
		{"put k v -if-absent -ttl 1m", &pb.WriteKeyValueResponse{Key: "k", Consistency: "quorum", ReplicaCount: 2},
			`tenant_id:"default" key:"k" value:"v" ttl_seconds:60 condition:{absent:true}`,
			"stored k at quorum: 2 replicas\n"},
		{"put k v -if-version 1-2", &pb.WriteKeyValueResponse{Key: "k", Consistency: "quorum", ReplicaCount: 2},
			`tenant_id:"default" key:"k" value:"v" condition:{version:"1-2"}`, "stored k at quorum: 2 replicas\n"},
		{"delete k -if-version 1-2", &pb.DeleteKeyValueResponse{Key: "k", Consistency: "quorum", ReplicaCount: 2},
			`tenant_id:"default" key:"k" condition:{version:"1-2"}`, "deleted k at quorum: 2 replicas\n"},
		{"incr k", &pb.IncrementKeyValueResponse{Value: 8}, `tenant_id:"default" key:"k" delta:1`, "8\n"},
		{"incr k -5 -min 0 -max 9 -ttl 1m", &pb.IncrementKeyValueResponse{Value: 3},
			`tenant_id:"default" key:"k" delta:-5 min:0 max:9 ttl_seconds:60`, "3\n"},
		{
			"lease acquire n -ttl 2s", &pb.AcquireLeaseResponse{FencingToken: 1 << 60},
			`tenant_id:"default" name:"n" ttl_ms:2000`, "1152921504606846976\n",
		},
		{"lease list -prefix j", &pb.ListLeasesResponse{Leases: []*pb.HeldLease{
			{Name: "job2", Holder: "b", FencingToken: 8, LeftMs: 61_000},
			{Name: "job1", Holder: "a", FencingToken: 7, LeftMs: 1500, Value: "x:1"},
		}}, `tenant_id:"default" prefix:"j" page_size:1000`,
			"NAME  HOLDER  TOKEN  LEFT  VALUE\njob1  a       7      1.5s  x:1\njob2  b       8      1m1s  -\n"},
		{
			"lease acquire n -value x:1", &pb.AcquireLeaseResponse{FencingToken: 7},
			`tenant_id:"default" name:"n" ttl_ms:15000 value:"x:1"`, "7\n",
		},
		{"lease get n", &pb.GetLeaseResponse{}, `tenant_id:"default" name:"n"`, "free\n"},
		{
			"lease get n", &pb.GetLeaseResponse{Lease: &pb.HeldLease{Holder: "a", FencingToken: 7, Value: "x:1"}},
			`tenant_id:"default" name:"n"`, "held 7 a x:1\n",
		},
		{
			"lease release n -token 5", &pb.ReleaseLeaseResponse{},
			`tenant_id:"default" name:"n" fencing_token:5`, "released n\n",
		},
		{"tenant delete t", &pb.DeleteTenantResponse{}, `tenant_id:"t"`, "deleted tenant t\n"},
		{"node add n 10.0.0.1:7000 -virtual-nodes 9", &pb.AddStorageNodeResponse{NodeId: "n", MigrationId: "m1"},
			`node_id:"n" host:"10.0.0.1" port:7000 virtual_nodes:9`, "adding node n; migration m1\n"},
		{"node remove n -force", &pb.RemoveStorageNodeResponse{NodeId: "n", Message: "n is given up"},
			`node_id:"n" force:true`, "n is given up\n"},
		{
			"node accept-older n m -yes", &pb.AcceptOlderDisksResponse{AcceptedNodeIds: []string{"m"}},
			`node_ids:"n" node_ids:"m"`, "m can vote again\n",
		},
		{
			"node accept-older n -yes", &pb.AcceptOlderDisksResponse{}, `node_ids:"n"`,
			"none of these disks is an older copy; nothing was changed\n",
		},
		{"node list", &pb.ListStorageNodesResponse{Nodes: []*pb.StorageNodeInfo{node}}, ``,
			"NODE       ADDRESS        STATUS  VNODES  KEYS  DISK\n" +
				"storage-1  10.0.0.1:7000  active  150     12    3.2%\n"},
		{
			"node zones -apply", &pb.ApplyZonesResponse{MigrationId: "m1"}, ``,
			"moving replicas to the zones and groups that -plan shows; migration m1\n",
		},
		{
			"node zones -apply", &pb.ApplyZonesResponse{}, ``,
			"nothing to do: no node would change its zone or its group; " +
				"see coordinator node list\n",
		},
		{
			"node list",
			&pb.ListStorageNodesResponse{
				Nodes: []*pb.StorageNodeInfo{
					{NodeId: "s", Host: "h", Port: 1, Status: "active", Zone: "a"},
					{NodeId: "t", Host: "h", Port: 2, Status: "active"},
				},
			}, ``,
			"NODE  ADDRESS  STATUS  VNODES  KEYS  DISK  ZONE\ns     h:1      active  0       -     -     a\n" +
				"t     h:2      active  0       -     -     -\n\n" +
				"Without a zone: t. Together they count as one. Restart them with -zone.\n",
		},
		{
			"node list",
			&pb.ListStorageNodesResponse{
				Nodes: []*pb.StorageNodeInfo{{NodeId: "s", Host: "h", Port: 1, Status: "active", Zone: "a"}},
			}, ``,
			"NODE  ADDRESS  STATUS  VNODES  KEYS  DISK  ZONE\ns     h:1      active  0       -     -     a\n\n" +
				"Some nodes have a zone that is not used yet: coordinator node zones -plan\n",
		},
		{
			"node list",
			&pb.ListStorageNodesResponse{
				Nodes: []*pb.StorageNodeInfo{
					{NodeId: "s", Host: "h", Port: 1, Status: "active", Group: "group-1"},
					{NodeId: "t", Host: "h", Port: 2, Status: "inactive"},
				},
			}, ``,
			"NODE  ADDRESS  STATUS   VNODES  KEYS  DISK  GROUP\n" +
				"s     h:1      active   0       -     -     group-1\n" +
				"t     h:2      joining  0       -     -     -\n",
		},
		{
			"node zones -plan",
			&pb.PlanNodeChangeResponse{Nodes: []*pb.PlannedNode{{NodeId: "s", GroupAfter: "group-1"}}}, `zones:true`,
			"0 ranges would move; 0 keys (0 bytes) would be copied\n\n" +
				"This also regroups the nodes: 1 of 1 would get a new group.\n\n" +
				"NODE  KEYS BEFORE  AFTER  SHARE BEFORE  AFTER  GROUP BEFORE  AFTER\n" +
				"s     0            0      0.0%          0.0%   -             group-1\n\n" +
				"NODE  DISK BEFORE  AT PEAK  AFTER  FREE AFTER\ns     -            -        -      -\n",
		},
		{"migration status m1", migration, `migration_id:"m1"`,
			"migration  m1\ntype       node_addition\nof         storage-4\nstatus     in_progress\n" +
				"keys       5 of 10, 50.0%\nstarted    2026-01-01T00:00:00Z\nends       -\n\nit waits\n"},
		{"migration list", &pb.ListMigrationsResponse{Migrations: []*pb.GetMigrationStatusResponse{migration}}, ``,
			"MIGRATION  CHANGE  OF         STATUS       DONE   AGE\n" +
				"m1         add     storage-4  in_progress  50.0%  -\n\nm1: it waits\n"},
		{
			"idempotency switch",
			&pb.SwitchIdempotencyStoreResponse{
				Changed: true,
				Stores:  &pb.IdempotencyStores{Current: "cluster", Previous: "Redis at r:1/0", RemainingSeconds: 60},
			}, ``,
			`Switched. The idempotency store is "cluster". The previous store, "Redis at r:1/0", ` +
				`is needed for about 1m0s more.` + "\n",
		},
		{
			"upgrade finish", &pb.FinishUpgradeResponse{ClusterVersion: 2, Raised: true}, ``,
			"finished the upgrade: the cluster has version 2\n",
		},
		{
			"upgrade finish", &pb.FinishUpgradeResponse{ClusterVersion: 2}, ``,
			"nothing to do: the cluster has version 2, and no process supports a newer one\n",
		},
		{
			"upgrade status",
			&pb.GetUpgradeStatusResponse{ClusterVersion: 1, TargetClusterVersion: 2, Processes: []*pb.ProcessBuild{
				{NodeId: "c1", Kind: "coordinator", Version: "9", OldestClusterVersion: 1, NewestClusterVersion: 2},
				{
					NodeId: "s1", Kind: "storage node", Version: "8", OldestClusterVersion: 1, NewestClusterVersion: 1,
					Obstacle: "is older",
				},
				{NodeId: "s2", Kind: "storage node", Obstacle: "is down"},
			}}, ``,
			"PROCESS  KIND          VERSION  CLUSTER VERSIONS\nc1       coordinator   9        1 to 2\n" +
				"s1       storage node  8        1\ns2       storage node  -        -\n\n" +
				"The cluster has version 1. The upgrade to version 2 cannot be finished yet:\ns1 is older.\n" +
				"s2 is down.\n",
		},
		{
			"upgrade status -timeout 1m",
			&pb.GetUpgradeStatusResponse{ClusterVersion: 1, TargetClusterVersion: 8, Processes: []*pb.ProcessBuild{
				{NodeId: "c1", Kind: "coordinator", Version: "9", OldestClusterVersion: 7, NewestClusterVersion: 8},
				{NodeId: "s1", Kind: "storage node"},
			}}, ``,
			"PROCESS  KIND          VERSION  CLUSTER VERSIONS\nc1       coordinator   9        7 to 8\n" +
				"s1       storage node  -        -\n\n" +
				"The cluster has version 1. The build of s1 is unknown. The other processes\n" +
				"support version 8. Once a majority of the storage nodes responds, you can run:\n" +
				"coordinator upgrade finish\n",
		},
		{"migration cancel m1", &pb.CancelMigrationResponse{}, `migration_id:"m1"`, "cancelled migration m1\n"},
		{
			"status",
			&pb.GetStatusResponse{
				NodeId: "coordinator-1", Version: "9", Incarnation: 2, Epoch: 4, StartedAt: 1767225600, InFlight: 1,
				Verdict: &pb.Verdict{
					State: "degraded",
					Findings: []*pb.Finding{
						{What: "A.", Means: "B.", Do: strings.Repeat("c", 65) + ": `coordinator node list`"},
						{What: "D.", Means: "E."},
					},
				},
				Nodes: []*pb.NodeStatus{
					{Node: node, Reachable: true, LatencyUs: 1500, ClockOffsetMs: new(int64(-7200_030))},
					{Node: node, Reachable: true, ClockOffsetMs: new(int64)},
					{Node: node, UnavailableReason: "refused"},
				},
				Stores: []*pb.StoreStatus{
					{Name: "metadata", Product: "Postgres", Reachable: true},
					{Name: "idempotency", Product: "Redis", UnavailableReason: "timeout"},
				},
			}, ``,
			"DEGRADED: A.\n  B.\n  " + strings.Repeat("c", 65) + ":\n  coordinator node list\nD.\n  E.\n\n" +
				"COORDINATOR    VERSION  STARTED\ncoordinator-1  9        2026-01-01T00:00:00Z\n" +
				"coordinator-2  8        2026-01-01T00:00:01Z\n\n" +
				"As coordinator-1 sees it, with ring epoch 4 and 1 operations in flight:\n\n" +
				"NODE       ADDRESS        STATUS  VNODES  KEYS  DISK  UP   LATENCY\n" +
				"storage-1  10.0.0.1:7000  active  150     12    3.2%  yes  1.5ms\n" +
				"storage-1  10.0.0.1:7000  active  150     12    3.2%  yes  -\n" +
				"storage-1  10.0.0.1:7000  active  150     12    3.2%  no   -\n",
		},
		{
			"status", &pb.GetStatusResponse{
				NodeId:  "c",
				Verdict: &pb.Verdict{State: "ok", Findings: []*pb.Finding{{What: "All is well."}}},
				Nodes: []*pb.NodeStatus{
					{
						Node:      &pb.StorageNodeInfo{NodeId: "s", Host: "h", Port: 1, Status: "active", Zone: "a"},
						Reachable: true,
					},
				},
			}, ``,
			"OK: All is well.\n\nCOORDINATOR    VERSION  STARTED\ncoordinator-1  9        2026-01-01T00:00:00Z\n" +
				"coordinator-2  8        2026-01-01T00:00:01Z\n\n" +
				"As c sees it, with ring epoch 0 and 0 operations in flight:\n\n" +
				"NODE  ADDRESS  STATUS  VNODES  KEYS  DISK  UP   LATENCY\n" +
				"s     h:1      active  0       -     -     yes  -\n\nSome nodes have a zone that is not used yet: " +
				"coordinator node zones -plan\n",
		},
	}
	for _, test := range tests {
		t.Run(test.line, func(t *testing.T) {
			var sent string
			addr := (&server{other: func(q any) (any, error) {
				if _, also := q.(*pb.ListCoordinatorsRequest); also {
					return coordinators, nil
				}
				sent = fmt.Sprint(q)
				return test.answer, nil
			}}).start(t)
			run(t, addr, "", strings.Fields(test.line)...).expect(t, 0, test.out, "")
			if strings.Join(strings.Fields(sent), " ") != test.sent {
				t.Errorf("sent %s, want %s", sent, test.sent)
			}
			o := run(t, addr, "", append(strings.Fields(test.line), "-json")...)
			if o.code != 0 || !json.Valid([]byte(o.out)) {
				t.Errorf("-json: %+v", o)
			}
		})
	}
}

func TestTenantListFollowsPages(t *testing.T) {
	addr := (&server{other: func(q any) (any, error) {
		page, _ := strconv.Atoi(q.(*pb.ListTenantsRequest).GetPageToken())
		a := &pb.ListTenantsResponse{Tenants: []*pb.GetTenantResponse{{TenantId: fmt.Sprintf("t%d", page)}}}
		if page < 2 {
			a.NextPageToken = strconv.Itoa(page + 1)
		}
		return a, nil
	}}).start(t)
	var got struct {
		Tenants []struct {
			TenantID string `json:"tenant_id"`
		} `json:"tenants"`
	}
	o := run(t, addr, "", "tenant", "list", "-json")
	err := json.Unmarshal([]byte(o.out), &got)
	if err != nil || len(got.Tenants) != 3 || got.Tenants[2].TenantID != "t2" {
		t.Errorf("%v: %+v", err, o)
	}
}

func TestVersion(t *testing.T) {
	for _, line := range []string{"version", "-version", "--version"} {
		if o := run(t, "", "", line); o.code != 0 || !strings.HasPrefix(o.out, "coordinator 1.2.3 (commit abc, go1.") {
			t.Errorf("%s: %+v", line, o)
		}
	}
	var got map[string]string
	o := run(t, "", "", "version", "-json")
	if json.Unmarshal([]byte(o.out), &got) != nil || got["version"] != "1.2.3" || got["commit"] != "abc" {
		t.Errorf("%+v", o)
	}
}

func TestProgressOnATerminal(t *testing.T) {
	virtualtime.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		screen := &terminal{stderr: &out, detect: func(any) bool { return true }}
		counts := &progress.Tally{Start: time.Now()}
		counts.Records.Store(7)
		stop := screen.Show(counts)
		<-time.After(2500 * time.Millisecond)
		stop()
		want := "\r\x1b[K7 records, 0 bytes, 7 records/s, 1s\r\x1b[K7 records, 0 bytes, 4 records/s, 2s\r\x1b[K"
		if out.String() != want {
			t.Errorf("printed %q, want %q", &out, want)
		}
	})
}

func TestOutputThatCannotBeWrittenIsAFailure(t *testing.T) {
	addr := newStore("k", "v").server().start(t)
	for _, line := range []string{"get k", "get -json k", "dump -walk", "put k v"} {
		var stderr bytes.Buffer
		t.Setenv("COORDINATOR_ADDR", addr)
		code := Run(t.Context(), strings.Fields(line), Env{
			Stdin: strings.NewReader(""), Stdout: brokenPipe{}, Stderr: &stderr,
		})
		if code != 1 || !strings.Contains(stderr.String(), "broken pipe") {
			t.Errorf("%s: exit %d, %s", line, code, &stderr)
		}
	}
}

type brokenPipe struct{}

func (brokenPipe) Write([]byte) (int, error) { return 0, errors.New("broken pipe") }
