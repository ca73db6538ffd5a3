//go:build freeze

package formats

import (
	"archive/zip"
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"filippo.io/age"
	"google.golang.org/protobuf/proto"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/ops/test/support/must"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/storage"
)

// TestFreeze writes the files of the current release. It needs Postgres, pg_dump and Redis.
func TestFreeze(t *testing.T) {
	release := filepath.Join(releases, programVersion(t))
	if _, err := os.Stat(release); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("%s is frozen already", release)
	}
	// The frozen topology contains Badger's absolute path, so TMPDIR must not name a user or a machine.
	recordingDir := filepath.Join(os.TempDir(), "pairdb")
	must.Succeed(t, os.Mkdir(recordingDir, 0o700))
	t.Cleanup(func() { os.RemoveAll(recordingDir) })
	out := t.TempDir()
	must.Succeed(t, os.WriteFile(filepath.Join(out, descriptorsFile),
		must.Value(proto.Marshal(descriptors(t)))(t), 0o644))
	for _, kind := range []string{withBadger, withCluster, withRedis} {
		dir := filepath.Join(recordingDir, kind)
		must.Succeed(t, os.Mkdir(dir, 0o700))
		s := emptyStores(t, kind, dir)
		backups := t.TempDir()
		if kind == withBadger {
			backups = out
		}
		(&recording{T: t, stores: s}).record(backups)
		s.save(t)
		pack(t, s.dir, filepath.Join(out, kind+".zip"))
	}
	must.Succeed(t, os.CopyFS(release, os.DirFS(out)))
}

// recording is a cluster whose files are to be frozen.
type recording struct {
	*testing.T
	stores      *stores
	coordinator *harness.Process
	client      pb.CoordinatorServiceClient
	nodes       []*harness.Process
	links       []*harness.Link // in front of the nodes
	observed    observed
}

func (r *recording) record(backups string) {
	for range nodeIDs() {
		r.links = append(r.links, harness.StartLink(r.T))
	}
	r.start()
	for i, id := range nodeIDs() {
		register(r.T, r.client, id, r.links[i].Address)
	}
	keyspace := r.createTenant()
	r.write(inFullBackup)
	r.writeOthers()
	r.recordIndex()
	r.recordVersion7()
	r.recordPolls()
	revocation := &pb.RevokeTokensRequest{Subject: revokedSubject}
	r.observed.RevokedBefore = must.Value(r.client.RevokeTokens(r.Context(), revocation))(r.T).IssuedBefore

	// A restart moves all that from the logs to tables.
	for _, p := range append([]*harness.Process{r.coordinator}, r.nodes...) {
		p.Terminate()
	}
	if r.stores.kind == withBadger {
		r.stores.prolongBadger(r.T, keyspace)
	}
	r.start()
	harness.Eventually(r.T, harness.StartTimeout, func() error {
		_, err := r.client.ReadKeyValue(r.Context(), &pb.ReadKeyValueRequest{
			TenantId: tenant, Key: once, Consistency: "all",
		})
		return err
	})
	r.backUp(backups, func() {
		r.takeTokens()
		r.write(inIncrementalBackup)
	})
	r.recordVersion4(backups)
	r.recordClosedCopy()
	r.writeStamped()

	r.nodes[2].Kill()
	r.write(atCrash)
	r.awaitHint()
	r.observed.Versions = wantEntries(r.T, r.client, atCrash)
	writeJSON(r.T, r.stores.path(observedFile), r.observed)
	r.crashInTransaction(keyspace)
}

func (r *recording) start() {
	r.nodes = nil
	for i, id := range nodeIDs() {
		r.nodes = append(r.nodes, harness.StartStorage(r.T, id, r.stores.path(id)))
		r.links[i].LeadTo(r.nodes[i].GRPC)
	}
	r.coordinator = r.stores.startCoordinator(r.T)
	r.client = r.coordinator.Dial()
}

func (r *recording) createTenant() (keyspace string) {
	must.Value(r.client.CreateTenant(r.Context(), &pb.CreateTenantRequest{TenantId: tenant}))(r.T)
	must.Value(r.client.DeleteTenant(r.Context(), &pb.DeleteTenantRequest{TenantId: tenant}))(r.T)
	must.Value(r.client.CreateTenant(r.Context(), &pb.CreateTenantRequest{TenantId: tenant}))(r.T)
	must.Value(r.client.SetTenantLimits(r.Context(),
		&pb.SetTenantLimitsRequest{TenantId: tenant, StoredBytes: proto.Int64(tenantBytes)}))(r.T)
	return must.Value(r.client.GetTenant(r.Context(), &pb.GetTenantRequest{TenantId: tenant}))(r.T).Keyspace
}

func (r *recording) write(now stage) {
	for _, e := range entries(r.T) {
		switch {
		case e.stage != now:
		case e.value == "":
			must.Value(r.client.DeleteKeyValue(r.Context(), &pb.DeleteKeyValueRequest{TenantId: tenant, Key: e.key}))(
				r.T)
		default:
			must.Value(r.client.WriteKeyValue(r.Context(), &pb.WriteKeyValueRequest{
				TenantId: tenant, Key: e.key, Value: []byte(e.value), Type: e.kind, ExpiresAtMs: e.expires, Raw: true,
			}))(r.T)
		}
	}
}

func (r *recording) writeOthers() {
	must.Value(r.client.WriteKeyValue(r.Context(), writeOnce()))(r.T)
	must.Value(r.client.IncrementKeyValue(r.Context(), incrementOnce()))(r.T)
	must.Value(r.client.Transact(r.Context(), transactOnce()))(r.T)
	must.Value(r.client.WriteKeyValue(r.Context(),
		&pb.WriteKeyValueRequest{TenantId: tenant, Key: expired, Value: []byte("gone"), TtlSeconds: 1}))(r.T)
}

// writeStamped leaves a named version and a stamped receipt, and waits for the horizon that the receipt causes.
func (r *recording) writeStamped() {
	r.observed.Stamp = time.Now().UnixMilli()
	must.Value(r.client.WriteKeyValue(r.Context(), &pb.WriteKeyValueRequest{
		TenantId: tenant, Key: "stamped", Value: []byte("1"), IdempotencyKey: "write-2", StampMs: r.observed.Stamp,
	}))(r.T)
	must.Value(r.client.Transact(r.Context(), &pb.TransactRequest{
		TenantId: tenant, IdempotencyKey: "transaction-2", StampMs: r.observed.Stamp,
		Then: []*pb.Step{{Kind: pb.Step_KIND_INCREMENT, Key: "stamped", Delta: 1}},
	}))(r.T)
	node := must.Value(storage.Dial(storage.Options{Address: r.nodes[0].GRPC}))(r.T)
	defer node.Close()
	harness.Eventually(r.T, harness.StartTimeout, func() error {
		read := coord.ForgetRequest{}
		r.observed.Horizon = must.Value(coord.Ask(r.Context(), node, coord.Header{}, read))(r.T).Horizon
		if r.observed.Horizon == 0 {
			return errors.New("the node has no horizon")
		}
		return nil
	})
}

// backUp writes full backups before a change, and incremental ones after it.
func (r *recording) backUp(out string, change func()) {
	full := filepath.Join(out, fullBackup)
	bucket := r.TempDir()
	identity := must.Value(age.GenerateHybridIdentity())(r.T)
	toBucket := []string{"backup", "-out", bucket + "/", "-recipient", identity.Recipient().String()}
	run(r.T, r.coordinator, "backup", "-out", full)
	run(r.T, r.coordinator, toBucket...)
	change()
	for _, args := range [][]string{
		{"backup", "-out", filepath.Join(out, incrementalBackup), "-since", full}, toBucket,
	} {
		if output := run(r.T, r.coordinator, args...); !strings.Contains(output, " since ") {
			r.Fatalf("the backup is not incremental: %s", output)
		}
	}
	must.Succeed(r.T, os.WriteFile(filepath.Join(bucket, identityFile), []byte(identity.String()+"\n"), 0o600))
	pack(r.T, bucket, filepath.Join(out, bucketArchive))
}

func (r *recording) takeTokens() {
	// A lease ends by the running time of the nodes, so the date does not matter.
	request := &pb.AcquireLeaseRequest{
		TenantId: tenant, Name: lease, Holder: "worker", TtlMs: (24 * time.Hour).Milliseconds(),
	}
	r.observed.FencingToken = must.Value(r.client.AcquireLease(r.Context(), request))(r.T).FencingToken
	for page := new(pb.ListKeysResponse); len(page.Keys) == 0; r.observed.PageToken = page.NextPageToken {
		page = must.Value(r.client.ListKeys(r.Context(),
			&pb.ListKeysRequest{TenantId: tenant, Prefix: "page/", PageSize: 1, PageToken: r.observed.PageToken}))(r.T)
	}
	watch := must.Value(r.client.WatchKeys(r.Context(), &pb.WatchKeysRequest{TenantId: tenant, FromNow: true}))(r.T)
	for r.observed.ResumeToken == "" {
		r.observed.ResumeToken = must.Value(watch.Recv())(r.T).ResumeToken
	}
}

func (r *recording) awaitHint() {
	metadata := r.stores.openMetadata(r.T)
	defer metadata.Close()
	harness.Eventually(r.T, harness.StartTimeout, func() error {
		if len(must.Value(metadata.Backlogs(r.Context()))(r.T)) == 0 {
			return errors.New("no hint is stored")
		}
		return nil
	})
}

// crashInTransaction kills all processes after a commit. Slow links keep the locks until then.
// The nodes also get the promise of another transaction.
func (r *recording) crashInTransaction(keyspace string) {
	for _, link := range r.links {
		link.Slow(100 * time.Millisecond)
	}
	must.Value(r.client.Transact(r.Context(), &pb.TransactRequest{TenantId: tenant, Then: []*pb.Step{
		{Kind: pb.Step_KIND_WRITE, Key: locked, Value: []byte("committed")},
		{Kind: pb.Step_KIND_DELETE, Key: "other"},
		{Kind: pb.Step_KIND_READ_RANGE, Range: &pb.KeyRange{Prefix: "page/"}}, // A range needs locks.
	}}))(r.T)
	r.coordinator.Kill()

	ballot := time.Now().UnixNano()
	for _, p := range r.nodes[:2] {
		node := must.Value(storage.Dial(storage.Options{Address: p.GRPC}))(r.T)
		if headsOf(r.T, node)[locked].Lock == nil {
			r.Fatal("the coordinator has unlocked the key before it was killed; try again")
		}
		r.leavePromise(node, keyspace, ballot)
		must.Succeed(r.T, node.Close())
		p.Kill()
	}
}

// pack writes an archive of a directory. It fails if a file tells of this machine.
func pack(t *testing.T, dir, path string) {
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	transient := regexp.MustCompile(`(\.lock|-shm|LOCK|BALLAST)$`)
	private := []string{filepath.Dir(t.TempDir()), must.Value(os.UserHomeDir())(t) + "/"}
	if host := must.Value(os.Hostname())(t); len(host) > 4 { // a shorter name occurs by chance
		private = append(private, host)
	}
	must.Succeed(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || transient.MatchString(name) {
			return err
		}
		content := must.Value(os.ReadFile(filepath.Join(dir, name)))(t)
		if slices.ContainsFunc(private, func(s string) bool { return bytes.Contains(content, []byte(s)) }) {
			t.Fatalf("%s contains one of %q", name, private)
		}
		_, err = must.Value(w.Create(name))(t).Write(content)
		return err
	}))
	must.Succeed(t, w.Close())
	must.Succeed(t, os.WriteFile(path, archive.Bytes(), 0o644))
}

// register adds a node, and waits until it is a member.
func register(t *testing.T, client pb.CoordinatorServiceClient, id, address string) {
	var added *pb.AddStorageNodeResponse
	harness.Eventually(t, harness.StartTimeout, func() (err error) {
		added, err = client.AddStorageNode(t.Context(), registration(t, id, address))
		return err
	})
	if added.MigrationId != "" {
		harness.AwaitMigration(t, client, added.MigrationId, "completed")
	}
}
