package main

import (
	"os"
	"strings"
	"testing"
	"time"
)

// TestMain lets the test binary be the servers that bench starts as copies of itself.
func TestMain(m *testing.M) {
	if len(os.Args) == 3 && (os.Args[1] == echoCommand || os.Args[1] == nodesCommand) {
		main()
		return
	}
	os.Exit(m.Run())
}

func TestOldBuildGetsAControl(t *testing.T) {
	o, err := parse([]string{"-against", os.Args[0]})
	if err != nil || len(o.binaries) != 3 || o.binaries[2] != (build{name: "control", path: o.binaries[1].path}) {
		t.Errorf("got %+v and the error %v", o, err)
	}
}

func TestLoadOnEcho(t *testing.T) {
	o := &options{load: workload(4, 100), connections: 2}
	echo, err := startEcho(t.Context(), t.TempDir(), o)
	if err != nil {
		t.Fatal(err)
	}
	defer echo.close()
	if rejected, err := echo.fill(t.Context(), o.load, 1000); err != nil || rejected != 0 {
		t.Errorf("writing all keys: %d rejected, %v", rejected, err)
	}
	counted := o.load
	counted.Count = 100 // On a busy machine, a short period can pass without a request.
	for _, op := range operations {
		got, err := echo.sample(t.Context(), counted, op, 10, 0)
		if err != nil || got.perSecond <= 0 || got.failed != 0 {
			t.Errorf("%s: %+v, %v", op.name, got, err)
		}
	}
	echo.coordinator.kill()
	if got, err := echo.sample(t.Context(), o.load, operations[1], 10, time.Millisecond); err == nil {
		t.Errorf("a server that has ended was measured: %+v", got)
	}
}

func TestReport(t *testing.T) {
	samples := func(cpu ...time.Duration) map[string][]sample {
		var all []sample
		for _, c := range cpu {
			all = append(all, sample{perSecond: 1000, cpu: c * time.Microsecond, storageCPU: c * time.Microsecond / 2})
		}
		return map[string][]sample{"write": all, "read": all, "conditional write": all, "keyed write": all}
	}
	r := results{keys: 10, operations: operations, systems: []system{
		{name: "this build", samples: samples(50, 90, 60), peakMemory: 100 << 20},
		{name: "old", samples: samples(100, 100, 100), peakMemory: 200 << 20, rejected: 7},
		{name: "gRPC echo", samples: samples(10, 10, 10)},
	}}
	var out strings.Builder
	if err := r.print(&out); err != nil {
		t.Fatal(err)
	}
	for _, want := range [][]string{
		{"write", "old", "100.0 us", "50.0 us", "0.60 (0.50-0.90)", "0.60 (0.50-0.90)"},
		{"read", "gRPC echo", "10.0 us", "6.00"},
		{"old", "200 MiB", "7"},
	} {
		if !hasLine(out.String(), want) {
			t.Errorf("no line contains %q:\n%s", want, out.String())
		}
	}
}

// hasLine reports whether a line contains all words in this order.
func hasLine(text string, words []string) bool {
	for line := range strings.Lines(text) {
		found := true
		for _, word := range words {
			_, rest, ok := strings.Cut(line, word)
			line = rest
			found = found && ok
		}
		if found {
			return true
		}
	}
	return false
}
