//go:build ci || soak

package commands

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const backedUpKeys = 20_000

// fillForBackup writes values of all kinds, and some that are deleted or expire.
func fillForBackup(t *testing.T, client pb.CoordinatorServiceClient) {
	t.Helper()
	send := func(req *pb.BatchWriteRequest) {
		t.Helper()
		for len(req.Items) > 0 {
			resp, err := client.BatchWrite(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			// A coordinator on a busy machine may refuse some: they are sent again.
			var refused []*pb.BatchWriteItem
			for i, r := range resp.GetResults() {
				switch r.GetStatus().GetReason() {
				case "":
				case "OVERLOADED":
					refused = append(refused, req.Items[i])
				default:
					t.Fatalf("write %s: %v", req.Items[i].GetKey(), r.GetStatus())
				}
			}
			req.Items = refused
		}
	}
	for from := 0; from < backedUpKeys; from += 500 {
		req := &pb.BatchWriteRequest{TenantId: "default"}
		deletions := &pb.BatchWriteRequest{TenantId: "default"}
		for i := from; i < from+500; i++ {
			item := &pb.BatchWriteItem{
				Key: fmt.Sprintf("k%05d", i), Value: bytes.Repeat([]byte{byte(i), 0, 0xff, '\n'}, i%60),
			}
			if i%20 == 3 {
				item.TtlSeconds = 3600
			}
			req.Items = append(req.Items, item)
			if i%10 == 7 {
				deletions.Items = append(deletions.Items, &pb.BatchWriteItem{Key: item.Key, Delete: true})
			}
		}
		send(req)
		send(deletions)
	}
	send(&pb.BatchWriteRequest{TenantId: "default", Items: []*pb.BatchWriteItem{
		{Key: "k-large", Value: bytes.Repeat([]byte("large"), 1<<20)},
		{Key: "k-empty"},
		{Key: "k-ended", Value: []byte("v"), TtlSeconds: 1},
	}})
}

// exportOf returns all versions of the keys of fillForBackup in a cluster.
func exportOf(t *testing.T, client pb.CoordinatorServiceClient) map[string]*pb.StoredVersion {
	t.Helper()
	stream, err := client.ExportVersions(t.Context(), &pb.ExportVersionsRequest{
		TenantId: "default", MaxResponseBytes: 16 << 20,
	})
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]*pb.StoredVersion{}
	for {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return all
		}
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range m.GetVersions() {
			if strings.HasPrefix(v.GetKey(), "k") {
				all[v.GetKey()] = v
			}
		}
	}
}

// cutOff runs a command and kills it with SIGKILL when enough returns true. The command
// reaches the coordinator through a slow link, so that it does not end early on a fast machine.
func cutOff(t *testing.T, coordinator harness.Endpoint, enough func() bool, args ...string) {
	t.Helper()
	link := harness.StartLink(t)
	link.LeadTo(coordinator.GRPC)
	link.Slow(20 * time.Millisecond)
	cmd := exec.Command(harness.Program(), append(args, "-addr", link.Address)...)
	cmd.Env = append(os.Environ(), coordinator.Env()...)
	var out bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &out
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan error, 1)
	go func() { ended <- cmd.Wait() }()
	defer cmd.Process.Kill()
	for deadline := time.Now().Add(60 * time.Second); !enough(); time.Sleep(5 * time.Millisecond) {
		select {
		case err := <-ended:
			t.Fatalf("%v ended before it was killed: %v\n%s", args, err, out.String())
		default:
		}
		if time.Now().After(deadline) {
			t.Fatalf("%v has not come far enough within a minute", args)
		}
	}
	cmd.Process.Kill()
	if err := <-ended; err == nil {
		t.Fatalf("%v had ended before it was killed\n%s", args, out.String())
	}
}

// restored is the output of restore -json.
type restored struct {
	Tenants, Versions, Written, Kept int64
	Skipped                          []string `json:"skipped_tenants"`
}

func restoreFile(t *testing.T, p *harness.Process, file string) (r restored) {
	t.Helper()
	stdout, stderr, code := p.Command("restore", "-json", file)
	if code != 0 || json.Unmarshal([]byte(stdout), &r) != nil {
		t.Fatalf("restore: %d, %s%s", code, stdout, stderr)
	}
	return r
}

// A cluster is backed up under load. After a restore, a new cluster with other
// nodes has the same versions, although both commands were killed in between.
func TestBackupAndRestore(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "all.backup")
	want := func() map[string]*pb.StoredVersion {
		a := harness.StartCluster(t, separate(1, ""))
		client := a.Dial()
		for _, id := range []string{"brief", "zeta"} {
			_, err := client.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: id, ReplicationFactor: 2})
			if err != nil {
				t.Fatal(err)
			}
		}
		a.Command("tenant", "set-limits", "brief", "-operations", "77")
		a.Command("put", "-tenant", "brief", "k", "v")
		fillForBackup(t, client)
		l := startLoad(t, a)
		cutOff(t, a.Endpoint, func() bool {
			info, err := os.Stat(file + ".partial")
			return err == nil && info.Size() > 600_000
		}, "backup", "-out", file)
		if _, _, code := a.Command("restore", "-check", file+".partial"); code != 1 {
			t.Errorf("check of a backup that is not whole: exit %d", code)
		}
		if _, _, code := a.Command("tenant", "delete", "zeta"); code != 0 {
			t.Fatal("zeta was not deleted")
		}
		stdout, stderr, code := a.Command("backup", "-out", file)
		l.Stop()
		if code != 0 {
			t.Fatalf("backup: %d, %s%s", code, stdout, stderr)
		}
		if _, err := os.Stat(file + ".partial"); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the partial file is left: %v", err)
		}
		versions := exportOf(t, client)
		refusedBackups(a)
		for _, p := range append(a.Nodes, a.Coordinators...) {
			p.Kill()
		}
		return versions
	}()
	if len(want) != backedUpKeys+3 {
		t.Fatalf("%d keys, want %d", len(want), backedUpKeys+3)
	}

	other := harness.NewCluster(t, harness.Shape{Coordinators: 1, Join: true, Embedded: true})
	other.Coordinators[0].ID = "coordinator-9"
	b := other.Coordinators[0].Start().Process
	client := b.Dial()
	first := other.AddNode("other-1")
	harness.StartAll(first, other.AddNode("other-2"))
	b.AwaitNodes(2, harness.StartTimeout)
	_, stderr, code := b.Command("restore", "-merge", file)
	if code != 1 || !strings.Contains(stderr, `tenant "brief" of the backup does not exist here, and -merge`) {
		t.Errorf("restore of tenants that do not exist: %d, %s", code, stderr)
	}
	if _, stderr, code := b.Command("restore", "-tenant", "default", file); code != 1 ||
		!strings.Contains(stderr, `tenant "default" has replication factor 3 in the backup`) {
		t.Errorf("restore with too few nodes: %d, %s", code, stderr)
	}
	harness.StartAll(other.AddNode("other-3"), other.AddNode("other-4"))
	harness.Eventually(t, harness.StartTimeout, func() error {
		_, stderr, code := b.Command("tenant", "create", "default", "-rf", "3")
		if code != 0 {
			return errors.New(stderr)
		}
		return nil
	})
	harness.Eventually(t, harness.StartTimeout, func() error { // A write would make the restore refuse the tenant.
		if _, err := harness.Read(t, client, "warm", "all"); status.Code(err) != codes.NotFound {
			return fmt.Errorf("read from all replicas: %w", err)
		}
		return nil
	})

	damaged := filepath.Join(t.TempDir(), "damaged")
	whole, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	broken := bytes.Clone(whole)
	broken[len(broken)/2] ^= 4
	if err := os.WriteFile(damaged, broken, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, stderr, code := b.Command("restore", damaged); code != 1 ||
		!strings.Contains(stderr, damaged+": damaged at offset ") || !strings.Contains(stderr, ", expected ") {
		t.Errorf("restore of a damaged file: %d, %s", code, stderr)
	}
	if n := len(exportOf(t, client)); n != 0 {
		t.Errorf("%d keys of a damaged file were restored", n)
	}

	cutOff(t, b.Endpoint, func() bool { return harness.Metric(t, first.Process, "storage_keys") > 1500 },
		"restore", file)
	r := restoreFile(t, b, file)
	if int(r.Tenants)+len(r.Skipped) != 2 || r.Kept < 1000 || r.Written < 1000 || r.Kept+r.Written != r.Versions {
		t.Errorf("the second restore: %+v, want some versions found and the others written", r)
	}
	sameStored(t, exportOf(t, client), want)
	if limits, _, _ := b.Command("tenant", "limits", "brief"); !strings.Contains(limits, "77") {
		t.Errorf("limits of a restored tenant:\n%s", limits)
	}
	if value, _, code := b.Command("get", "-tenant", "brief", "k"); code != 0 || value != "v" {
		t.Errorf("key of another tenant: %q, %d", value, code)
	}
	if _, _, code := b.Command("tenant", "get", "zeta"); code != 3 {
		t.Errorf("the tenant that was deleted meanwhile: exit %d, want 3", code)
	}
	for _, key := range []string{"k00007", "k-ended"} {
		if _, err := harness.Read(t, client, key, "quorum"); status.Code(err) != codes.NotFound {
			t.Errorf("%s was deleted or has ended: %v", key, err)
		}
	}

	// Newer versions are not replaced.
	for _, key := range []string{"k00001", "k00007"} { // the second one was deleted
		if err := harness.Write(t, client, key, "newer", "quorum"); err != nil {
			t.Fatal(err)
		}
	}
	_, err = client.DeleteKeyValue(t.Context(), &pb.DeleteKeyValueRequest{TenantId: "default", Key: "k00002"})
	if err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, time.Minute, func() error { // what a slow replica lacks is written
		if r := restoreFile(t, b, file); r.Written != 0 || r.Kept != r.Versions {
			return fmt.Errorf("restored once more: %+v, want nothing written", r)
		}
		return nil
	})
	for _, key := range []string{"k00001", "k00007"} {
		if v, err := harness.Read(t, client, key, "quorum"); err != nil || v != "newer" {
			t.Errorf("%s: %q, %v, want what is newer", key, v, err)
		}
	}
	if _, err := harness.Read(t, client, "k00002", "quorum"); status.Code(err) != codes.NotFound {
		t.Errorf("what was deleted since: %v", err)
	}
}

// sameStored compares timestamps, writers, clocks, deletions, expiry and values.
func sameStored(t *testing.T, got, want map[string]*pb.StoredVersion) {
	t.Helper()
	if len(got) != len(want) {
		t.Errorf("%d keys, want %d", len(got), len(want))
	}
	wrong := 0
	deletions := 0
	ending := 0
	for key, w := range want {
		head, _, err := headcodec.DecodeHead(w.GetHead(), nil)
		if err != nil {
			t.Fatal(err)
		}
		if head.Tombstone {
			deletions++
		}
		if head.Expires != 0 {
			ending++
		}
		have, _, err := headcodec.DecodeHead(got[key].GetHead(), nil)
		if err != nil {
			t.Fatalf("the restored key %s: %v", key, err)
		}
		sameValue := bytes.Equal(got[key].GetValue(), w.GetValue())
		if head.Expired(time.Now()) {
			// Each cluster drops the bytes of an expired value in its own time.
			sameValue = sameValue || have.Stripped || head.Stripped
			have.Stripped = head.Stripped
		}
		if !sameValue || !reflect.DeepEqual(have, head) {
			wrong++
			if wrong < 5 {
				t.Errorf("%s is %v, want %v", key, &have, &head)
			}
		}
	}
	if wrong > 0 || deletions < backedUpKeys/10 || ending < backedUpKeys/20 {
		t.Errorf("%d keys differ; %d deletions, %d that end", wrong, deletions, ending)
	}
}

// refusedBackups checks the exit codes of backups that cannot begin.
func refusedBackups(c *harness.Cluster) {
	t := c.T
	t.Helper()
	_, _, code := c.Command("backup", "-tenant", "zeta", "-out", filepath.Join(t.TempDir(), "one.backup"))
	if code != 3 {
		t.Errorf("backup of a tenant that does not exist: exit %d, want 3", code)
	}
	if _, stderr, code := c.Command("backup"); code != 2 || !strings.Contains(stderr, "-out FILE") {
		t.Errorf("backup without -out: %d, %s", code, stderr)
	}
}

func TestBackupAndDumpOfTheLastNode(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, separate(1, ""))
	const line = `{"key":"k","value":"v","expires_at_ms":4102444800123}` + "\n"
	input := line + `{"key":"expired","value":"v","expires_at_ms":1}`
	if _, stderr, code := c.Feed(strings.NewReader(input), "load", "-consistency", "all", "-"); code != 0 {
		t.Fatal(stderr)
	}
	c.Run("delete", "-consistency", "all", "warm")
	c.Nodes[0].Kill()
	c.Nodes[1].Kill()
	file := filepath.Join(t.TempDir(), "left.backup")
	expect := func(p harness.Endpoint, wantOut, wantErr string, args ...string) string {
		t.Helper()
		stdout, stderr, code := p.Command(args...)
		if code != 0 || !strings.Contains(stdout, wantOut) || !strings.Contains(stderr, wantErr) {
			t.Fatalf("%v: exit %d, %s%s", args, code, stdout, stderr)
		}
		return stdout
	}
	const missing = "storage-1 and storage-2 could not be read"
	if got := expect(c.Endpoint, "", missing, "dump", "-accept-data-loss"); got != line {
		t.Errorf("dump: %s", got)
	}
	expect(c.Endpoint, "3 versions", missing, "backup", "-accept-data-loss", "-out", file)
	expect(c.Endpoint, "it was read without a quorum", "", "restore", "-check", file)

	other := harness.StartDev(t).Endpoint
	expect(other, "3 written", "was read without a quorum", "restore", file)
	if got := expect(other, "", "", "dump"); got != line {
		t.Errorf("dump after the restore: %s", got)
	}
}

// Each limit would refuse the keys of the backup, or need hours for them.
func TestLimitsDoNotStopARestore(t *testing.T) {
	t.Parallel()
	source := harness.StartDev(t)
	target := harness.StartCluster(t, harness.Shape{Config: "limits { max_value_bytes = 10 }"})
	file := filepath.Join(t.TempDir(), "slow.backup")
	value := strings.Repeat("v", 50_000)
	source.Run("tenant", "create", "slow")
	for _, key := range []string{"a", "b", "c"} {
		source.Run("put", "-tenant", "slow", key, value)
	}
	source.Run("tenant", "set-limits", "slow", "-bytes", "777", "-stored-bytes", "1000")
	source.Run("backup", "-out", file)
	target.Run("restore", file)
	if limits := target.Run("tenant", "limits", "slow"); !strings.Contains(limits, "777") {
		t.Errorf("limits after the restore:\n%s", limits)
	}
	target.Run("restore", "-merge", file)
	store := t.TempDir() + "/"
	from := momentOf(t, target.Run("backup", "-json", "-out", store))
	target.Run("delete", "-tenant", "slow", "a")
	to := momentOf(t, target.Run("backup", "-json", "-out", store))
	target.Run("undo", store, "-tenant", "slow", "-from", from, "-to", to)
	if got := target.Run("get", "-tenant", "slow", "a"); got != value {
		t.Errorf("the restored value has %d bytes", len(got))
	}
	// The read has overdrawn the byte rate.
	target.Run("undo", store, "-tenant", "slow", "-from", from, "-to", to)
}
