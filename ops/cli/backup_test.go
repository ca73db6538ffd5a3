package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/headcodec"
	"github.com/pairdb/coordinator/ops/internal/backup/format"
	"github.com/pairdb/coordinator/ops/internal/backup/merge"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// saved returns a backup of the tenant shop. Each value has its key; a key that ends with
// "deleted" or "expired" is that.
func saved(t *testing.T, id string, keys ...string) []byte {
	t.Helper()
	var file bytes.Buffer
	w, err := format.NewWriter(&file, &format.Contents{
		ID: id, CreatedAt: 1_700_000_000, Version: "v1", Cluster: "c1", Tenants: []string{"shop"},
	})
	if err != nil {
		t.Fatal(err)
	}
	block := new(format.Versions)
	for _, key := range keys {
		head := coord.Head{
			Timestamp: 1, Writer: coord.Writer{ID: "c", Incarnation: 1}, Tombstone: strings.HasSuffix(key, "deleted"),
		}
		v := &format.Version{Key: key}
		if !head.Tombstone {
			v.Value = []byte("value of " + key)
		}
		if strings.HasSuffix(key, "expired") {
			head.Expires = time.Millisecond.Nanoseconds()
		}
		v.Head = headcodec.AppendHead(nil, &head)
		block.Versions = append(block.Versions, v)
	}
	for _, err := range []error{
		w.Tenant(&format.Tenant{ID: "shop", ReplicationFactor: 3}), w.Versions(block), w.TenantEnd(false), w.End(nil),
	} {
		if err != nil {
			t.Fatal(err)
		}
	}
	return file.Bytes()
}

// stored writes a file to the current directory.
func stored(t *testing.T, name string, data []byte) {
	t.Helper()
	if err := os.WriteFile(name, data, 0o600); err != nil {
		t.Fatal(err)
	}
}

// restores is a coordinator for restores. It keeps all versions that are newer.
type restores struct {
	exists  bool // the tenant shop
	state   *pb.RestoreState
	imports []*pb.ImportVersionsRequest
}

func (r *restores) start(t *testing.T) string {
	t.Helper()
	return (&server{other: func(request any) (any, error) {
		switch q := request.(type) {
		case *pb.GetTenantRequest:
			if !r.exists {
				return nil, failure(codes.NotFound, "TENANT_NOT_FOUND", "", "no such tenant")
			}
			return &pb.GetTenantResponse{TenantId: "shop", Keyspace: "shop", Restore: r.state}, nil
		case *pb.SetTenantRequest:
			r.state = q.Restore
			return new(pb.SetTenantResponse), nil
		case *pb.BeginBackupRequest:
			return &pb.BeginBackupResponse{ClusterId: "c1"}, nil
		case *pb.ListRevocationsRequest:
			return new(pb.ListRevocationsResponse), nil
		case *pb.ListIndexesRequest:
			return new(pb.ListIndexesResponse), nil
		case *pb.ImportVersionsRequest:
			r.imports = append(r.imports, q)
			n := int64(len(q.GetVersions()))
			return &pb.ImportVersionsResponse{Kept: n, Newer: n}, nil
		}
		t.Errorf("unexpected %T", request)
		return nil, failure(codes.Unimplemented, "", "", "")
	}}).start(t)
}

func TestRestoreOfATenantThatDoesNotExist(t *testing.T) {
	t.Chdir(t.TempDir())
	stored(t, "a", saved(t, "1", "cart/1", "cart/deleted", "cart/expired"))
	run(t, new(restores).start(t), "", "restore", "-merge", "a").expect(t, ExitNotFound, "",
		"error: tenant \"shop\" of the backup does not exist here, and -merge creates none: "+
			"no such tenant (TENANT_NOT_FOUND)\n")
}

func TestRestoreSelectsKeys(t *testing.T) {
	t.Chdir(t.TempDir())
	stored(t, "a", saved(t, "1", "a,b1", "a2", "b3", "c4"))
	r := &restores{exists: true}
	addr := r.start(t)
	o := run(t, addr, "", "restore", "-merge", "-prefix", "a,b", "-prefix", "c", "a")
	if o.code != ExitDone {
		t.Fatalf("%+v", o)
	}
	var keys []string
	for _, v := range r.imports[0].GetVersions() {
		keys = append(keys, v.GetKey())
	}
	slices.Sort(keys)
	if !slices.Equal(keys, []string{"a,b1", "c4"}) {
		t.Errorf("restored %q", keys)
	}
}

func TestRestoreNeedsAClearTarget(t *testing.T) {
	for line, want := range map[string]string{
		"-into copy":              "-into needs -tenant",
		"-tenant shop -into shop": "another name",
		"-tenant shop -into=":     "is empty",
		"-tenant shop -into a:b":  "holds a ':'",
	} {
		o := run(t, "127.0.0.1:1", "", strings.Fields("restore a "+line)...)
		if o.code != ExitUsage || !strings.Contains(o.stderr, want) {
			t.Errorf("%s: %+v", line, o)
		}
	}
}

func TestInvalidVersionIsFoundBeforeTheFirstWrite(t *testing.T) {
	t.Chdir(t.TempDir())
	stored(t, "a", saved(t, "1", "k", "nul\x00"))
	r := &restores{exists: true}
	addr := r.start(t)
	for _, line := range []string{"restore a", "restore -check a"} {
		o := run(t, addr, "", strings.Fields(line)...)
		if o.code != ExitFailed || !strings.Contains(o.stderr, "holds a NUL") || len(r.imports) > 0 {
			t.Errorf("%s: %+v after %d imports", line, o, len(r.imports))
		}
	}
}

func TestRestoreSuggestsAnUndo(t *testing.T) {
	t.Chdir(t.TempDir())
	stored(t, "my shop", saved(t, "1", "it's", "other"))
	r := &restores{exists: true}
	run(t, r.start(t), "", "restore", "-merge", "-prefix", "it's", "my shop").expect(t, ExitDone,
		`1 version of 1 tenant: 0 written, 1 kept because they are newer
To take back newer changes, see: coordinator undo -h
`, "")
}

func TestWrongFilesAreNamed(t *testing.T) {
	t.Chdir(t.TempDir())
	stored(t, "a", saved(t, "1", "k"))
	stored(t, "copy", saved(t, "1", "k"))
	stored(t, "b", saved(t, "2", "k"))
	stored(t, "a b.gz", []byte("\x1f\x8b\b\b\x00\x00\x00\x00\x00"))
	stored(t, "a.zst", []byte("\x28\xb5\x2f\xfd\x00\x00\x00\x00\x00"))
	stored(t, "text", []byte("some text"))
	stored(t, "empty", nil)
	for line, want := range map[string]string{
		"restore a a":                   "a is named twice",
		"restore a copy":                "a and copy are the same backup: name only one of them",
		"restore a b":                   "b is a full backup: restore it without a",
		"restore -prefix x a":           `a contains no key that begins with "x"`,
		"restore -prefix x -prefix y a": `a contains no key that begins with "x" or "y"`,
		"restore -tenant crm a":         `a does not contain tenant "crm"; it contains shop`,
		"restore text":                  "text is not a backup",
		"restore empty":                 "empty is empty",
		"restore -":                     "standard input is empty",
		"restore a.zst": "a.zst is not a backup but a file compressed with zstd; " +
			"decompress it first: zstd -dc a.zst | coordinator restore -",
		"restore -tenant shop a a.zst": "a.zst is not a backup but a file compressed with zstd; " +
			"decompress it first: zstd -dc a.zst | coordinator restore -tenant shop a -",
		"backup -out c -since a.zst": "a.zst is not a backup but a file compressed with zstd; " +
			"decompress it first: zstd -dc a.zst | coordinator backup -out c -since -",
		"backup -out - -since text":         "text is not a backup",
		"backup -out c -since a -tenant xy": `a is a backup of all tenants, not of tenant "xy"`,
	} {
		run(t, "127.0.0.1:1", "", strings.Fields(line)...).expect(t, ExitFailed, "", "error: "+want+"\n")
	}
	run(t, "127.0.0.1:1", "", "restore", "a b.gz").expect(t, ExitFailed, "",
		"error: a b.gz is not a backup but a file compressed with gzip; decompress it first: "+
			"zcat 'a b.gz' | coordinator restore -\n")
}

func TestCheckDescribesTenants(t *testing.T) {
	t.Chdir(t.TempDir())
	stored(t, "a", saved(t, "1", "k", "l"))
	run(t, "", "", "restore", "-check", "a").expect(t, ExitDone, `a is complete: 2 versions of 1 tenant, 22 bytes
backed up at 2023-11-14T22:13:20Z by coordinator v1 from 0 storage nodes
of cluster c1

TENANT  VERSIONS  SIZE
shop    2         22 bytes
`, "")
}

func TestFailedBackupLeavesNoEmptyFile(t *testing.T) {
	t.Chdir(t.TempDir())
	absent := (&server{other: func(request any) (any, error) {
		if _, ok := request.(*pb.BeginBackupRequest); ok {
			return &pb.BeginBackupResponse{}, nil
		}
		return nil, failure(codes.NotFound, "TENANT_NOT_FOUND", "", "no such tenant")
	}}).start(t)
	for _, addr := range []string{absent, "127.0.0.1:1"} {
		o := run(t, addr, "", "backup", "-out", "a", "-tenant", "none", "-timeout", time.Second.String())
		if o.code == ExitDone || strings.Contains(o.stderr, "run it again") {
			t.Errorf("%+v", o)
		}
		if _, err := os.Stat("a.partial"); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a.partial is left: %v", err)
		}
	}
	if o := run(t, absent, "", "backup", "-out", "-", "-tenant", "none"); o.code == ExitDone || o.out != "" {
		t.Errorf("to standard output: %+v", o)
	}
}

// origin is a cluster with the tenant shop. Its export has two messages, with the keys
// a and b.
type origin struct {
	cluster, keyspace string
	value             string      // of both keys
	since             atomic.Bool // an export was incremental
}

func (o *origin) start(t *testing.T) string { return o.server().start(t) }

func (o *origin) server() *server {
	tenant := &pb.GetTenantResponse{TenantId: "shop", ReplicationFactor: 3, Keyspace: o.keyspace}
	return &server{
		other: func(request any) (any, error) {
			switch request.(type) {
			case *pb.BeginBackupRequest:
				return &pb.BeginBackupResponse{
					Snapshot: []byte("s"), MomentMs: 1_700_000_000_000, ClusterId: o.cluster,
				}, nil
			case *pb.EndBackupRequest:
				return &pb.EndBackupResponse{Mark: []byte("m")}, nil
			case *pb.RecordBackupRequest:
				return new(pb.RecordBackupResponse), nil
			case *pb.ListTenantsRequest:
				return &pb.ListTenantsResponse{Tenants: []*pb.GetTenantResponse{tenant}}, nil
			case *pb.GetTenantRequest:
				return tenant, nil
			case *pb.GetTenantLimitsRequest:
				return new(pb.GetTenantLimitsResponse), nil
			}
			return new(pb.GetStatusResponse), nil
		},
		export: func(q *pb.ExportVersionsRequest) (*pb.ExportVersionsResponse, error) {
			o.since.Store(len(q.GetSince()) > 0)
			head := headcodec.AppendHead(nil, &coord.Head{Timestamp: 1, Writer: coord.Writer{ID: "c", Incarnation: 1}})
			v := &pb.StoredVersion{Key: "a", Head: head, Value: []byte(o.value)}
			switch {
			case q.GetClusterId() != o.cluster:
				return nil, failure(codes.InvalidArgument, "INVALID_REQUEST", "", "another cluster")
			case q.GetKeyspace() != o.keyspace:
				return nil, failure(codes.NotFound, "TENANT_NOT_FOUND", "", "another keyspace")
			case q.GetResumeToken() == "":
				return &pb.ExportVersionsResponse{Versions: []*pb.StoredVersion{v}, ResumeToken: "a"}, nil
			}
			v.Key = "b44" // Exports are in the order of tokens, and this key has a high one.
			return &pb.ExportVersionsResponse{Versions: []*pb.StoredVersion{v}}, nil
		},
	}
}

func TestIncrementalBackupNeedsTheSameClusterAndKeyspace(t *testing.T) {
	t.Chdir(t.TempDir())
	first := (&origin{cluster: "c1", keyspace: "k1"}).start(t)
	run(t, first, "", "backup", "-out", "full")
	run(t, first, "", "backup", "-out", "salvaged", "-accept-data-loss")
	const full = "an incremental backup is not possible, because the previous backup %s; making a full backup\n"
	for _, c := range []struct {
		cluster, keyspace, previous, said string
		since                             bool
	}{
		{"c1", "k1", "full", "", true},
		{"c1", "k2", "full", "", false},
		{"c2", "k1", "full", fmt.Sprintf(full, "is of another cluster"), false},
		{"c1", "k1", "salvaged", fmt.Sprintf(full, "was read without a quorum"), false},
	} {
		now := &origin{cluster: c.cluster, keyspace: c.keyspace}
		o := run(t, now.start(t), "", "backup", "-out", filepath.Join(t.TempDir(), "f"), "-since", c.previous)
		if o.code != ExitDone || o.stderr != c.said || now.since.Load() != c.since {
			t.Errorf("%+v: %+v", c, o)
		}
	}
	if o := run(t, first, "", "backup", "-out", "f", "-since", "full", "-accept-data-loss"); o.code != ExitUsage {
		t.Errorf("%+v", o)
	}
}

func TestMissingQuorumNamesTheWayOut(t *testing.T) {
	// The code is not the real one, which would be retried for seconds.
	lost := failure(codes.Internal, "QUORUM_NOT_REACHED", "", "1 of 2 required replicas responded")
	s := (&origin{}).server()
	s.export = func(*pb.ExportVersionsRequest) (*pb.ExportVersionsResponse, error) { return nil, lost }
	s.keys = func(*pb.ListKeysRequest) (*pb.ListKeysResponse, error) { return nil, lost }
	addr := s.start(t)
	for _, line := range []string{
		"dump", "backup -out -", "dump -accept-data-loss", "backup -out - -accept-data-loss",
	} {
		o := run(t, addr, "", strings.Fields(line)...)
		if o.code == ExitDone ||
			strings.Contains(o.stderr, "-accept-data-loss reads what is left") == strings.HasSuffix(line, "loss") {
			t.Errorf("%s: exit %d, %s", line, o.code, o.stderr)
		}
	}
}

// snapshots is an origin with the tenants cache and shop, whose exports can fail between their two messages.
type snapshots struct {
	fail func(tenant string, snapshot int) error // The function fail is called with mu held.
	// The field busy is how many requests for a snapshot are still refused.
	busy int

	mu       sync.Mutex
	begun    int
	ended    []string // Each element of ended is a snapshot with the missing nodes that EndBackup has received.
	recorded int
	resumed  *pb.ExportVersionsRequest // The field resumed is the last request for a second message.
}

func (s *snapshots) start(t *testing.T) string {
	server := (&origin{cluster: "c1"}).server()
	other := server.other
	export := server.export
	server.other = func(request any) (any, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		switch q := request.(type) {
		case *pb.BeginBackupRequest:
			if !q.GetSnapshot() {
				return &pb.BeginBackupResponse{ClusterId: "c1"}, nil
			}
			s.busy--
			if s.busy >= 0 {
				return nil, failure(codes.ResourceExhausted, "OVERLOADED", "not_applied", "4 backups are in progress")
			}
			s.begun++
			return &pb.BeginBackupResponse{
				ClusterId: "c1", Snapshot: []byte{'0' + byte(s.begun)}, MomentMs: 1_700_000_000_000,
			}, nil
		case *pb.EndBackupRequest:
			s.ended = append(s.ended, fmt.Sprintf("%s%v", q.GetSnapshot(), q.GetMissingNodes()))
		case *pb.RecordBackupRequest:
			s.recorded++
		case *pb.ListTenantsRequest:
			return &pb.ListTenantsResponse{
				Tenants: []*pb.GetTenantResponse{{TenantId: "cache"}, {TenantId: "shop"}},
			}, nil
		}
		return other(request)
	}
	server.export = func(q *pb.ExportVersionsRequest) (*pb.ExportVersionsResponse, error) {
		s.mu.Lock()
		defer s.mu.Unlock()
		m, err := export(q)
		if q.GetResumeToken() == "" {
			m.Versions[0].Key = fmt.Sprintf("%s%d", q.GetTenantId(), s.begun)
			m.Versions[0].Undecided = true
			m.MissingNodes = []string{"n1"}
			m.Verdicts = []*pb.TransactionVerdict{{TransactionId: []byte(q.GetTenantId()), Committed: true}}
		} else {
			s.resumed = q
			if s.fail != nil {
				err = s.fail(q.GetTenantId(), s.begun)
			}
		}
		return m, err
	}
	return server.start(t)
}

// expect compares how many backups were recorded, and which snapshots were closed.
func (s *snapshots) expect(t *testing.T, recorded int, ended ...string) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.recorded != recorded || !slices.Equal(s.ended, ended) {
		t.Errorf("recorded %d and closed %v, want %d and %v", s.recorded, s.ended, recorded, ended)
	}
}

// keysOf returns what the restore of files would import for a tenant. An undecided version ends with a question mark.
func keysOf(t *testing.T, tenant string, paths ...string) string {
	t.Helper()
	var files []format.Blocks
	for _, path := range paths {
		file, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		files = append(files, must.Value(format.NewReader(bytes.NewReader(file)))(t))
	}
	chain := merge.NewChain(files...)
	must.Value(chain.Tenant(tenant))(t)
	versions, err := chain.Next()
	if err != nil {
		t.Fatal(err)
	}
	var keys []string
	for _, v := range versions {
		if v.Undecided {
			v.Key += "?"
		}
		keys = append(keys, v.Key)
	}
	slices.Sort(keys)
	return strings.Join(keys, " ")
}

func TestBrokenExportContinuesWithItsVerdicts(t *testing.T) {
	t.Chdir(t.TempDir())
	broken := false
	s := &snapshots{fail: func(tenant string, _ int) error {
		if tenant == "cache" || broken {
			return nil
		}
		broken = true
		return failure(codes.Unavailable, "SHUTTING_DOWN", "", "shutting down")
	}}
	run(t, s.start(t), "", "backup", "-out", "f").expect(t, ExitDone,
		"backed up 4 versions of 2 tenants, 17 bytes, as of 2023-11-14T22:13:20Z, to f\n", "")
	s.expect(t, 1, "1[n1]")
	v := s.resumed.GetVerdicts()
	if len(v) != 1 || string(v[0].GetTransactionId()) != "shop" || string(s.resumed.GetSnapshot()) != "1" {
		t.Errorf("continued with %v", s.resumed)
	}
}

func TestBackupBeginsAgainTwice(t *testing.T) {
	for _, c := range []struct {
		out            string
		lost, code     int
		again, counted int
		ended          []string
	}{
		{"f", 2, ExitDone, 2, 1, []string{"1[]", "2[]", "3[n1]"}},
		{"dir/", 1, ExitDone, 1, 1, []string{"1[]", "2[n1]"}},
		{"f", 9, ExitFailed, 2, 0, []string{"1[]", "2[]", "3[]"}},
		{"-", 1, ExitFailed, 0, 0, []string{"1[]"}},
	} {
		t.Chdir(t.TempDir())
		s := &snapshots{fail: func(_ string, snapshot int) error {
			if snapshot > c.lost {
				return nil
			}
			return failure(codes.FailedPrecondition, "SNAPSHOT_LOST", "", "two nodes have restarted")
		}}
		o := run(t, s.start(t), "", "backup", "-out", c.out)
		if o.code != c.code ||
			strings.Count(o.stderr, `beginning again: back up tenant "cache": two nodes have restarted`) != c.again {
			t.Errorf("%+v: exit %d, %s", c, o.code, o.stderr)
		}
		s.expect(t, c.counted, c.ended...)
		if _, err := os.Stat("f"); err == nil && (c.code != ExitDone || keysOf(t, "cache", "f") != "b44 cache3?") {
			t.Errorf("%+v: the file has %s", c, keysOf(t, "cache", "f"))
		}
	}
}

func TestBackupOutwaitsTheSnapshotsOfKilledCommands(t *testing.T) {
	t.Chdir(t.TempDir())
	s := &snapshots{busy: remote.DefaultAttempts}
	if o := run(t, s.start(t), "", "backup", "-out", "f", "-timeout", "1m"); o.code != ExitDone {
		t.Errorf("%+v", o)
	}
}

func TestChainAfterAMissingTenant(t *testing.T) {
	t.Chdir(t.TempDir())
	s := &snapshots{fail: func(tenant string, snapshot int) error {
		if tenant == "cache" && snapshot == 2 {
			return failure(codes.FailedPrecondition, "QUORUM_NOT_REACHED", "", "a node is down")
		}
		return nil
	}}
	addr := s.start(t)
	run(t, addr, "", "backup", "-out", "1")
	o := run(t, addr, "", "backup", "-out", "2", "-since", "1")
	if o.code != ExitFailed || !strings.Contains(o.stderr, "lacks 1 tenant") {
		t.Errorf("%+v", o)
	}
	run(t, addr, "", "backup", "-out", "3", "-since", "2")
	s.expect(t, 2, "1[n1]", "2[n1]", "3[n1]")
	if got := keysOf(t, "cache", "1", "2", "3"); got != "b44 cache3?" {
		t.Errorf("the tenant that was missing has %s", got)
	}
	if got := keysOf(t, "shop", "1", "2", "3"); !strings.Contains(got, "shop1? shop2? shop3?") {
		t.Errorf("the other tenant has %s", got)
	}
	if o := run(t, "", "", "restore", "-check", "1", "2"); o.code != ExitFailed ||
		!strings.Contains(o.stderr, "a node is down") {
		t.Errorf("%+v", o)
	}
	for _, args := range [][]string{{"1", "2", "3"}, {"-tenant", "shop", "1", "2"}} {
		if o := run(t, "", "", append([]string{"restore", "-check"}, args...)...); o.code != ExitDone {
			t.Errorf("%v: %+v", args, o)
		}
	}
}

func TestPartialFileIsReplacedOnlyIfItIsABackup(t *testing.T) {
	t.Chdir(t.TempDir())
	addr := new(snapshots).start(t)
	stored(t, "f.partial", []byte("something that somebody needs"))
	run(t, addr, "", "backup", "-out", "f").expect(t, ExitFailed, "",
		"error: f.partial is not a backup; choose another file, or remove it\n")
	stored(t, "f.partial", saved(t, "1", "old")[:200])
	if o := run(t, addr, "", "backup", "-out", "f"); o.code != ExitDone || keysOf(t, "shop", "f") != "b44 shop1?" {
		t.Errorf("%+v", o)
	}
}

func TestBackupFailsForATenantThatIsCreatedAgain(t *testing.T) {
	// The tenant shop gets a new keyspace right after the first request of one of these types.
	for _, after := range []string{"BeginBackupRequest", "GetStatusRequest"} {
		t.Chdir(t.TempDir())
		server := (&origin{cluster: "c1"}).server()
		other := server.other
		export := server.export
		var again atomic.Bool
		tenant := func(id string) *pb.GetTenantResponse {
			if id == "shop" && again.Load() {
				return &pb.GetTenantResponse{TenantId: id, ReplicationFactor: 3, Keyspace: "second"}
			}
			return &pb.GetTenantResponse{TenantId: id, ReplicationFactor: 3, Keyspace: "first"}
		}
		server.other = func(request any) (any, error) {
			again.CompareAndSwap(false, strings.HasSuffix(fmt.Sprintf("%T", request), after))
			switch q := request.(type) {
			case *pb.ListTenantsRequest:
				return &pb.ListTenantsResponse{Tenants: []*pb.GetTenantResponse{tenant("cache"), tenant("shop")}}, nil
			case *pb.GetTenantRequest:
				return tenant(q.GetTenantId()), nil
			}
			return other(request)
		}
		server.export = func(q *pb.ExportVersionsRequest) (*pb.ExportVersionsResponse, error) {
			if q.GetKeyspace() == tenant(q.GetTenantId()).GetKeyspace() {
				q.Keyspace = ""
			}
			return export(q)
		}
		addr := server.start(t)
		for _, line := range []string{"backup -out all", "backup -out one -tenant shop"} {
			again.Store(false)
			o := run(t, addr, "", strings.Fields(line)...)
			if o.code != ExitFailed || !strings.Contains(o.stderr, `"shop": it was deleted and created again`) {
				t.Errorf("%s, after %s: %+v", line, after, o)
			}
		}
		if got := keysOf(t, "cache", "all"); got != "a b44" {
			t.Errorf("the other tenant has %q", got)
		}
		if o := run(t, "", "", "restore", "-check", "-tenant", "shop", "all"); o.code != ExitFailed {
			t.Errorf("the backup passes for one of shop: %+v", o)
		}
	}
}
