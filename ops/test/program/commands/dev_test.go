package commands

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	"github.com/pairdb/coordinator/rpc/client"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func TestDevLeavesNothing(t *testing.T) {
	t.Parallel()
	dev := harness.StartDev(t)
	if out, stderr, code := dev.Command("put", "greeting", "hello"); code != 0 {
		t.Errorf("put: exit %d, %q %q", code, out, stderr)
	}
	if out, stderr, code := dev.Command("get", "greeting"); code != 0 || out != "hello" {
		t.Errorf("get: exit %d, %q %q", code, out, stderr)
	}
	if _, stderr, code := dev.Command("get", "nothing"); code != 3 || !strings.Contains(stderr, "key not found") {
		t.Errorf("get of an absent key: exit %d, %q", code, stderr)
	}
	if _, _, code := dev.Command("delete", "greeting"); code != 0 {
		t.Errorf("delete: exit %d", code)
	}
	if _, _, code := dev.Command("get", "greeting"); code != 3 {
		t.Errorf("get of a deleted key: exit %d", code)
	}
	if out, _, code := dev.Command("status"); code != 0 || strings.Count(out, "\nstorage-") != 3 {
		t.Errorf("status: exit %d, %q", code, out)
	}
	if code, body := harness.HTTPGet(t, "http://"+dev.Ops+"/health/ready"); code != 200 {
		t.Errorf("ready: %d %s", code, body)
	}
	_, body := harness.HTTPGet(t, "http://"+dev.Ops+"/metrics")
	if !strings.Contains(body, `coordinator_requests_total{method="WriteKeyValue",code="OK"} 1`) {
		t.Errorf("metrics lack the write:\n%s", body)
	}
	if code := dev.Terminate(); code != 0 {
		t.Errorf("exit %d after SIGTERM\n%s", code, dev.Output())
	}
	if _, err := os.Stat(dev.Dir); !os.IsNotExist(err) {
		t.Errorf("the temporary data directory is still there: %v", err)
	}
}

func TestAddressInUse(t *testing.T) {
	t.Parallel()
	dev := harness.StartDev(t)
	for flag, address := range map[string]string{"-listen": dev.GRPC, "-ops-listen": dev.Ops} {
		args := []string{"-dev", "-listen", "127.0.0.1:0", "-ops-listen", "127.0.0.1:0", flag, address}
		_, stderr, code := harness.RunCommand(t, nil, args...)
		want := address + " is in use; unless this server runs already, choose another with " + flag
		if code != 1 || strings.Count(stderr, "\n") != 1 || !strings.Contains(stderr, want) {
			t.Errorf("%s in use: exit %d, %q", flag, code, stderr)
		}
	}
}

func TestUsage(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args []string
		code int
	}{
		{[]string{"-dev", "-nonsense"}, 2},
		{[]string{"-dev", "extra"}, 2},
		{[]string{"-log-level", "info"}, 2},
		{[]string{"nonsense"}, 2},
		{[]string{"put", "k"}, 2},
		{[]string{"storage", "-id", "x"}, 2},
		{[]string{"validate"}, 2},
		{[]string{"-h"}, 0},
		{[]string{"storage", "-h"}, 0},
		{[]string{"validate", "-h"}, 0},
		{[]string{"put", "-h"}, 0},
		{[]string{"version"}, 0},
		{[]string{"validate", "../../../../coordinator.hcl"}, 0},
		{[]string{"validate", "absent.hcl"}, 1},
	} {
		if stdout, stderr, code := harness.RunCommand(t, nil, c.args...); code != c.code || stdout+stderr == "" {
			t.Errorf("%v: exit %d, want %d; %q %q", c.args, code, c.code, stdout, stderr)
		}
	}
}

// A process that is killed under load loses no acknowledged write.
func TestDevKeepsItsDataWhenKilled(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	dev := harness.StartDev(t, "-data", dir)
	load := loadUntil(t, dev, func() { dev.Kill() })
	dev = harness.StartDev(t, "-data", dir)
	load.Check(dev.Client(client.Options{}))
}

func TestDevRecoversItsMetadata(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	p := harness.StartDev(t, "-data", dir)
	p.Command("tenant", "create", "shop")
	p.Command("put", "-tenant", "shop", "k", "v")
	p.Terminate()
	must.Succeed(t, os.Remove(filepath.Join(dir, "metadata.db")))
	if out, errs, _ := harness.StartDev(t, "-data", dir).Command("get", "-tenant", "shop", "k"); out != "v" {
		t.Errorf("got %q, %s", out, errs)
	}
}

// After SIGTERM, requests in flight finish, later ones are refused, and no data is lost.
func TestDevDrains(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	dev := harness.StartDev(t, "-data", dir)
	load := loadUntil(t, dev, func() {
		if code := dev.Terminate(); code != 0 {
			t.Errorf("exit %d\n%s", code, dev.Output())
		}
	})
	dev = harness.StartDev(t, "-data", dir)
	load.Check(dev.Client(client.Options{}))
}

// loadUntil writes different keys from many clients, and ends the process after 3200 acknowledged writes.
func loadUntil(t *testing.T, p *harness.Process, end func()) *harness.Load {
	t.Helper()
	api := p.Dial()
	load := harness.NewLoad(t)
	put := func(ctx context.Context, key string, value []byte) error {
		_, err := api.WriteKeyValue(ctx, &pb.WriteKeyValueRequest{TenantId: "default", Key: key, Value: value})
		return err
	}
	load.Run(16, 0, func(worker, n int) error {
		if load.Write(put, fmt.Sprintf("w%d-%d", worker, n), 10+rand.IntN(150)) != nil {
			time.Sleep(50 * time.Millisecond) // Each refused write adds a key to check.
			return harness.ErrExcused
		}
		return nil
	})
	load.Await(200, time.Minute)
	end()
	load.Stop()
	return load
}

func TestOneDataDirectoryOneProcess(t *testing.T) {
	tier.Long(t)
	t.Parallel()
	dir := t.TempDir()
	harness.StartDev(t, "-data", dir)
	_, stderr, code := harness.RunCommand(t, nil, "-dev", "-data", dir, "-listen", "127.0.0.1:0",
		"-ops-listen", "127.0.0.1:0")
	if code != 1 || !strings.Contains(stderr, "coordinator-1") {
		t.Errorf("a second process on the directory: exit %d, %q", code, stderr)
	}
}

func TestDevSyncsTheDataThatItKeeps(t *testing.T) {
	t.Parallel()
	const notice = "do not sync"
	kept := harness.StartDev(t, "-data", t.TempDir())
	temporary := harness.StartDev(t)
	for _, dev := range []*harness.Process{kept, temporary} {
		dev.Cmd.Process.Signal(syscall.SIGTERM)
		<-dev.Done
	}
	if strings.Contains(kept.Output(), notice) || !strings.Contains(temporary.Output(), notice) {
		t.Errorf("with -data:\n%s\nwithout:\n%s", kept.Output(), temporary.Output())
	}
}

// A second signal ends a process that is still draining.
func TestSecondSignalEndsAtOnce(t *testing.T) {
	t.Parallel()
	dev := harness.StartDev(t)
	dev.Cmd.Process.Signal(syscall.SIGTERM)
	dev.Cmd.Process.Signal(syscall.SIGINT)
	select {
	case <-dev.Done:
	case <-time.After(5 * time.Second):
		t.Errorf("still running after two signals\n%s", dev.Output())
	}
}

func TestBoundaries(t *testing.T) {
	t.Parallel()
	dev := harness.StartDev(t)
	client := dev.Dial()
	most := bytes.Repeat([]byte{0, 0xff, '\n', 'x'}, 10<<20/4)
	longest := strings.Repeat("k", 1024)
	for _, c := range []struct {
		name, key string
		value     []byte
		code      codes.Code
	}{
		{"empty value", "empty", nil, codes.OK},
		{"binary value", "binary", []byte{0, 1, 0xfe, 0xff}, codes.OK},
		{"10 MiB", "most", most, codes.OK},
		{"one byte more", "more", append(most[:len(most):len(most)], 0), codes.InvalidArgument},
		{"key of 1 KiB", longest, []byte("v"), codes.OK},
		{"key of one byte more", longest + "k", []byte("v"), codes.InvalidArgument},
		{"no key", "", []byte("v"), codes.InvalidArgument},
	} {
		_, err := client.WriteKeyValue(t.Context(), &pb.WriteKeyValueRequest{
			TenantId: "default", Key: c.key, Value: c.value,
		})
		if status.Code(err) != c.code {
			t.Errorf("%s: write: %v, want %v", c.name, err, c.code)
			continue
		}
		if c.code != codes.OK {
			if reason := harness.ReasonOf(err); reason != "INVALID_REQUEST" {
				t.Errorf("%s: reason %q", c.name, reason)
			}
			continue
		}
		resp, err := client.ReadKeyValue(t.Context(), &pb.ReadKeyValueRequest{TenantId: "default", Key: c.key})
		if err != nil || !bytes.Equal(resp.GetValue(), c.value) {
			t.Errorf("%s: read %d bytes, %v", c.name, len(resp.GetValue()), err)
		}
	}
}

// Ten sequential writes increment one clock. 100 concurrent ones create 100
// versions, and all reads return the same one.
func TestClocksThroughTheWire(t *testing.T) {
	t.Parallel()
	client := harness.StartDev(t).Dial()
	for i := range 10 {
		resp, err := client.WriteKeyValue(t.Context(), &pb.WriteKeyValueRequest{
			TenantId: "default", Key: "seq", Value: []byte{byte(i)},
		})
		if err != nil {
			t.Fatal(err)
		}
		entries := resp.GetVectorClock().GetEntries()
		if len(entries) != 1 || entries[0].GetCoordinatorNodeId() != "coordinator-1" ||
			entries[0].GetLogicalTimestamp() != int64(i+1) {
			t.Errorf("write %d: clock %v", i+1, entries)
		}
	}
	counters := make([]int64, 100)
	var all sync.WaitGroup
	for i := range counters {
		all.Go(func() {
			resp, err := client.WriteKeyValue(t.Context(), &pb.WriteKeyValueRequest{
				TenantId: "default", Key: "hot", Value: fmt.Append(nil, i),
			})
			if err != nil {
				t.Error(err)
				return
			}
			counters[i] = resp.GetVectorClock().GetEntries()[0].GetLogicalTimestamp()
		})
	}
	all.Wait()
	different := map[int64]bool{}
	for _, c := range counters {
		different[c] = true
	}
	if len(different) != len(counters) {
		t.Errorf("100 concurrent writes made %d versions", len(different))
	}
	first := ""
	for _, level := range []string{"all", "quorum", "one", "one", "one"} {
		resp, err := client.ReadKeyValue(t.Context(), &pb.ReadKeyValueRequest{
			TenantId: "default", Key: "hot", Consistency: level,
		})
		if err != nil {
			t.Fatal(err)
		}
		if first == "" {
			first = string(resp.GetValue())
		}
		if string(resp.GetValue()) != first {
			t.Errorf("read at %s: %q, before %q", level, resp.GetValue(), first)
		}
	}
}

func TestLoadAndDump(t *testing.T) {
	t.Parallel()
	dev := harness.StartDev(t)
	var in bytes.Buffer
	for i := range 2000 {
		fmt.Fprintf(&in, `{"key":"k%d","value":"line\n%d"}`+"\n", i, i)
	}
	in.WriteString(`{"key":"raw","value_base64":"AP8="}` + "\n")
	file := filepath.Join(t.TempDir(), "in.jsonl")
	if err := os.WriteFile(file, in.Bytes(), 0o600); err != nil {
		t.Fatal(err)
	}
	for range 2 { // loading again changes nothing
		if _, stderr, code := dev.Command("load", file); code != 0 || !strings.Contains(stderr, "2001") {
			t.Fatalf("load: exit %d, %q", code, stderr)
		}
	}
	out, stderr, code := dev.Command("dump")
	if code != 0 {
		t.Fatalf("dump: exit %d, %q", code, stderr)
	}
	want := map[string]bool{}
	for line := range strings.Lines(in.String()) {
		want[line] = true
	}
	for line := range strings.Lines(out) {
		if !want[line] {
			t.Errorf("dumped %q, which was not loaded", line)
		}
		delete(want, line)
	}
	if len(want) > 0 {
		t.Errorf("%d records were not dumped", len(want))
	}
}
