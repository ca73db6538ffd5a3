package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/ops/internal/loadgen"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func TestBenchCountsRequests(t *testing.T) {
	s := newStore()
	addr := s.server().start(t)
	o := run(t, addr, "", "bench", "-count", "300", "-workers", "4", "-mix", "write", "-keys", "20",
		"-distribution", "zipfian",
		"-value-size", "5-50", "-interval", "10ms", "-json", "-keep")
	var report struct {
		Distribution string              `json:"distribution"`
		Least        int                 `json:"value_size_min"`
		Operations   []loadgen.Operation `json:"operations"`
		Series       []loadgen.Interval  `json:"series"`
	}
	if err := json.Unmarshal([]byte(o.out), &report); err != nil || o.code != ExitDone {
		t.Fatalf("%v: %+v", err, o)
	}
	if report.Operations[0].Count != 300 || report.Distribution != "zipfian" || report.Least != 5 {
		t.Errorf("got %+v", report)
	}
	counted := int64(0)
	for i, l := range report.Series {
		counted += l.Count
		if i > 0 && l.Seconds <= report.Series[i-1].Seconds {
			t.Errorf("line %d is not later than the one before", i)
		}
	}
	if counted != 300 {
		t.Errorf("%d requests in %d lines", counted, len(report.Series))
	}
	if len(s.all()) == 0 {
		t.Error("-keep has kept no key")
	}
	for key, value := range s.all() {
		if len(value) < 5 || len(value) > 50 {
			t.Errorf("%s has %d bytes", key, len(value))
		}
	}
}

// The keys of a killed bench expire, and people see that it works.
func TestBenchKeysExpire(t *testing.T) {
	tier.Long(t)
	srv := newStore().server()
	write := srv.write
	var written, forever atomic.Int64
	srv.write = func(ctx context.Context, q *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
		written.Add(1)
		if q.GetTtlSeconds() < 3600 {
			forever.Add(1)
		}
		return write(ctx, q)
	}
	t.Setenv("COORDINATOR_ADDR", srv.start(t))
	for _, flags := range []string{"", " -pipeline"} {
		var stderr bytes.Buffer
		line := "bench -duration 3s -workers 2 -keys 10 -rate 100" + flags
		code := Run(t.Context(), strings.Fields(line), Env{
			Stdout: io.Discard, Stderr: &stderr, IsTerminal: func(any) bool { return true },
		})
		if code != ExitDone || written.Swap(0) == 0 || forever.Load() > 0 {
			t.Errorf("%s: exit %d, %d writes without an expiry: %s", line, code, forever.Load(), stderr.String())
		}
		if !strings.Contains(stderr.String(), "s of 3s") {
			t.Errorf("%s: no progress: %q", line, stderr.String())
		}
	}
}

func TestBenchReportsAsItGoes(t *testing.T) {
	o := run(t, newStore().server().start(t), "", "bench", "-duration", "250ms", "-workers", "2", "-mix", "write",
		"-rate", "200", "-interval", "50ms")
	if o.code != ExitDone || !strings.HasPrefix(o.out, "# ") {
		t.Errorf("no line for an interval: %+v", o)
	}
}

func TestWrongWorkloads(t *testing.T) {
	for flags, want := range map[string]string{
		"-distribution normal": "-distribution must be uniform or zipfian",
		"-value-size 9-3":      "-value-size \"9-3\" is neither a number of bytes nor a range",
		"-count -1":            "-rate and -count must not be negative",
		"-interval 1ms":        "-interval must be 0, or at least 10ms",
	} {
		o := run(t, "127.0.0.1:1", "", append([]string{"bench"}, strings.Fields(flags)...)...)
		if o.code != ExitUsage || !strings.Contains(o.stderr, want) {
			t.Errorf("%s: exit %d, %s", flags, o.code, o.stderr)
		}
	}
}

func TestBench(t *testing.T) {
	s := newStore("bench-0", "mine")
	srv := s.server()
	addr := srv.start(t)
	for _, mix := range []string{"write", "read", "mixed", "90", "mixed -pipeline"} {
		before := srv.pipelined.Load()
		o := run(t, addr, "", append([]string{
			"bench", "-duration", "100ms", "-workers", "4", "-connections", "2", "-keys", "50",
			"-value-size", "10", "-json", "-mix",
		}, strings.Fields(mix)...)...)
		if pipelined := srv.pipelined.Load() > before; pipelined != strings.HasSuffix(mix, "-pipeline") {
			t.Errorf("%s: %d operations were pipelined", mix, srv.pipelined.Load()-before)
		}
		var report struct {
			Seconds    float64             `json:"seconds"`
			Operations []loadgen.Operation `json:"operations"`
		}
		if err := json.Unmarshal([]byte(o.out), &report); err != nil || o.code != 0 {
			t.Fatalf("%s: %v: %+v", mix, err, o)
		}
		want := map[string]int{"write": 1, "read": 1, "mixed": 2, "90": 2, "mixed -pipeline": 2}[mix]
		if len(report.Operations) != want || report.Seconds < 0.1 {
			t.Fatalf("%s: %+v", mix, report)
		}
		for _, l := range report.Operations {
			if l.Count == 0 || l.P50Micros == 0 || l.P99Micros < l.P50Micros || l.MaxMicros < l.P999Micros ||
				l.OpsPerSecond == 0 {
				t.Errorf("%s: %+v", mix, l)
			}
		}
	}
	if values := s.all(); len(values) != 1 || string(values["bench-0"]) != "mine" {
		t.Errorf("the tenant has %q", values)
	}
}

func TestBenchAtASetRate(t *testing.T) {
	o := run(t, newStore().server().start(t), "", "bench", "-duration", "200ms", "-workers", "4",
		"-mix", "write", "-rate", "100")
	fields := strings.Fields(strings.Split(o.out, "\n")[1])
	if o.code != 0 || fields[0] != "write" || fields[1] != "20" {
		t.Errorf("want 20 writes: %+v", o)
	}
}

func TestBenchCountsErrors(t *testing.T) {
	s := &server{write: func(context.Context, *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
		return nil, failure(codes.NotFound, "TENANT_NOT_FOUND", "not_applied", "tenant not found")
	}, keys: func(*pb.ListKeysRequest) (*pb.ListKeysResponse, error) {
		return nil, failure(codes.NotFound, "TENANT_NOT_FOUND", "", "tenant not found")
	}}
	addr := s.start(t)
	o := run(t, addr, "", "bench", "-duration", "50ms", "-workers", "2", "-mix", "write")
	if o.code != 1 || !strings.Contains(o.out, "write failed with TENANT_NOT_FOUND: ") ||
		!strings.Contains(o.stderr, "requests failed") {
		t.Errorf("%+v", o)
	}
	if o := run(t, addr, "", "bench", "-mix", "read", "-keys", "5"); o.code != 3 ||
		!strings.Contains(o.stderr, "TENANT_NOT_FOUND") {
		t.Errorf("%+v", o)
	}
}

// The interrupt comes while writes are in flight, before or during the measurement.
func TestInterruptedBenchDeletesItsKeys(t *testing.T) {
	for _, flags := range []string{"-mix read", "-mix write", "-mix write -pipeline"} {
		ctx, interrupt := context.WithCancel(t.Context())
		s := newStore("bench-1", "mine")
		srv := s.server()
		write := srv.write
		var written atomic.Int64
		srv.write = func(ctx context.Context, q *pb.WriteKeyValueRequest) (*pb.WriteKeyValueResponse, error) {
			if written.Add(1) == 20 {
				interrupt()
			}
			return write(ctx, q)
		}
		var stderr bytes.Buffer
		code := Run(ctx, strings.Fields("bench -duration 1h -workers 8 -addr "+srv.start(t)+" "+flags),
			Env{Stdout: io.Discard, Stderr: &stderr})
		interrupt()
		values := s.all()
		if code != ExitFailed || stderr.String() != "error: interrupted\n" || len(values) != 1 ||
			string(values["bench-1"]) != "mine" {
			t.Errorf("%s: exit %d, %d keys: %s", flags, code, len(values), &stderr)
		}
	}
}

func TestBenchNamesKeysThatRemain(t *testing.T) {
	srv := newStore().server()
	srv.delete = func(*pb.DeleteKeyValueRequest) (*pb.DeleteKeyValueResponse, error) {
		return nil, failure(codes.PermissionDenied, "FORBIDDEN", "not_applied", "no")
	}
	o := run(t, srv.start(t), "", "bench", "-count", "5", "-mix", "write")
	if o.code != ExitFailed || !strings.HasPrefix(o.out, "OPERATION") ||
		!strings.Contains(o.stderr, "(FORBIDDEN); to delete them: coordinator delete -tenant default -prefix bench-") {
		t.Errorf("%+v", o)
	}
}
