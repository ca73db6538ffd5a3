package operations_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/restore"
	"github.com/pairdb/coordinator/ops/internal/backup/take"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/tier"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func (s *chainSite) write(tenant, key, value string) {
	req := &pb.WriteKeyValueRequest{TenantId: tenant, Key: key, Value: []byte(value)}
	_, err := s.conn.WriteKeyValue(s.Context(), req)
	s.Must(err)
}

func (s *chainSite) signUp(id string) {
	_, err := s.conn.CreateTenant(s.Context(), &pb.CreateTenantRequest{TenantId: id})
	s.Must(err)
}

func (s *chainSite) leave(id string) {
	_, err := s.conn.DeleteTenant(s.Context(), &pb.DeleteTenantRequest{TenantId: id})
	s.Must(err)
}

// save writes a backup to a file, which is incremental unless since is empty.
func (s *chainSite) save(path, since string) string {
	time.Sleep(2 * time.Second) // In virtual time, the last write reaches all replicas meanwhile.
	_, err := take.ToFile(s.Context(), s.conn, path, take.Options{Since: since}, progress.Silent{})
	s.Must(err)
	return path
}

// restores describes the outcome of a restore.
func (s *chainSite) restores(opts restore.Options, paths ...string) string {
	r, err := restore.Run(s.Context(), s.conn, paths, opts, progress.Silent{})
	switch {
	case err == nil:
		return fmt.Sprintf("created %v, skipped %v, failed %v", r.Created, r.Skipped, r.Missing)
	case strings.Contains(err.Error(), "is not empty"):
		return "refused"
	}
	return err.Error()
}

const restoredAll = "created [], skipped [], failed []"

// values returns the keys and values of a tenant, in the order of the ring.
func (s *chainSite) values(tenant string) (all []string) {
	s.Must(s.Engine().Backups.Export(s.Context(), coord.ExportRequest{Tenant: tenant}, func(p coord.ExportPage) error {
		for _, k := range p.Versions {
			all = append(all, fmt.Sprintf("%s=%s", k.Key, k.Version.Value))
		}
		return nil
	}))
	return all
}

// interceptedCalls runs a function before each unary call, whose error replaces the call.
type interceptedCalls struct {
	grpc.ClientConnInterface
	before func(request any) error
}

func (c interceptedCalls) Invoke(ctx context.Context, method string, req, reply any, opts ...grpc.CallOption) error {
	if err := c.before(req); err != nil {
		return err
	}
	return c.ClientConnInterface.Invoke(ctx, method, req, reply, opts...)
}

// intercepted returns the same site with another connection.
func (s *chainSite) intercepted(before func(request any) error) *chainSite {
	conn := *s.conn
	conn.CoordinatorServiceClient = pb.NewCoordinatorServiceClient(interceptedCalls{conn.Pipelined.Conn(), before})
	return &chainSite{Cluster: s.Cluster, conn: &conn}
}

func TestBackup_RestoreRevivesNoCustomer(t *testing.T) {
	file := filepath.Join(t.TempDir(), "backup")
	all := restore.Options{}
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		for _, id := range []string{"gone", "reused", "signed-up"} {
			s.signUp(id)
			s.write(id, "k", "former")
		}
		s.save(file, "")
		for _, id := range []string{"gone", "reused", "signed-up"} {
			s.leave(id)
		}
		s.signUp("reused")
		s.write("reused", "other", "new")
		s.signUp("signed-up")

		s.expect("all", s.restores(all, file), "created [], skipped [gone reused signed-up], failed [t]")
		s.expect("reused by name", s.restores(restore.Options{Tenant: "reused"}, file), "refused")
		s.expect("keys", append(s.values("reused"), s.values("signed-up")...), "[other=new]")
		s.expect("gone by name", s.restores(restore.Options{Tenant: "gone"}, file),
			"created [gone], skipped [], failed []")
		s.expect("merge", s.restores(restore.Options{Tenant: "reused", Into: "reused", Merge: true}, file), restoredAll)
		s.expect("merged keys", len(s.values("reused")), "2")
	})

	// In a new cluster, a repeated revocation is no deletion. A deletion there counts.
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		time.Sleep(time.Minute) // Each cluster begins at the same time, and this one must be the later one.
		_, err := s.conn.RevokeTokens(s.Context(), &pb.RevokeTokensRequest{TenantId: "gone"})
		s.Must(err)
		s.expect("rebuild", s.restores(all, file), "created [gone reused signed-up], skipped [], failed []")
		s.leave("gone")
		s.expect("again", s.restores(all, file), "created [], skipped [gone reused signed-up t], failed []")
	})
}

func TestBackup_MoveRecognisesOnlyItsOwnTenant(t *testing.T) {
	dir := t.TempDir()
	var files []string
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("moved")
		s.signUp("taken")
		since := ""
		for i, value := range []string{"1", "2", "", "4"} { // The third backup has no versions.
			if value != "" {
				s.write("moved", "k", value)
				s.write("taken", "k", value)
			}
			since = s.save(filepath.Join(dir, fmt.Sprint(i)), since)
			files = append(files, since)
		}
	})

	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		time.Sleep(time.Minute) // Each cluster begins at the same time, and this one must be the later one.
		s.signUp("taken")
		s.write("taken", "k", "1")
		const refused = "created [], skipped [], failed [taken]"
		const skipped = "created [], skipped [moved t], failed [taken]"
		s.expect("first", s.restores(restore.Options{}, files[0]),
			"created [moved], skipped [], failed [taken]")
		s.write("moved", "new", "of a client")
		s.expect("repeated", s.restores(restore.Options{}, files[0]), skipped)
		for i := range files[1:] {
			for _, want := range []string{refused, skipped} {
				s.expect("since", s.restores(restore.Options{Since: files[i]}, files[i+1]), want)
			}
			if i == 0 {
				s.Must(os.Remove(files[0]))
			}
		}
		s.expect("other customer", s.values("taken"), "[k=1]")
		s.expect("moved", strings.Contains(fmt.Sprint(s.values("moved")), "k=4"), "true")
	})
}

func TestBackup_SharedTemplateIsNoCommonOrigin(t *testing.T) {
	dir := t.TempDir()
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.Put("k", "of the template")
		template := s.save(filepath.Join(dir, "template"), "")
		fill := restore.Options{Tenant: cluster.Tenant, Into: "a"}
		s.restores(fill, template)
		customer := s.save(filepath.Join(dir, "customer"), "")
		s.leave("a")
		s.restores(fill, template)
		s.expect("the next customer", s.restores(restore.Options{Tenant: "a"}, customer), "refused")
	})
}

func TestBackup_RestoreNoticesACustomerWhoArrivesMeanwhile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "backup")
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.Put("k", "secret")
		s.save(file, "")
		into := func(id string) restore.Options {
			return restore.Options{Tenant: cluster.Tenant, Into: id}
		}

		early := s.intercepted(func(request any) error {
			if _, creates := request.(*pb.CreateTenantRequest); creates {
				s.signUp("early")
			}
			return nil
		})
		s.expect("before the creation", strings.Contains(early.restores(into("early"), file), "somebody else"), "true")
		late := s.intercepted(func(request any) error {
			if _, imports := request.(*pb.ImportVersionsRequest); imports {
				s.leave("late")
				s.signUp("late")
			}
			return nil
		})
		s.expect("before an import", strings.Contains(late.restores(into("late"), file), "created again"), "true")
		s.expect("keys", append(s.values("early"), s.values("late")...), "[]")
	})
}

func TestBackup_InterruptedCopyIsContinued(t *testing.T) {
	tier.Long(t)
	dir := t.TempDir()
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		for i := range 300 {
			s.add(fmt.Sprint(i), cluster.Tenant)
		}
		file := s.save(filepath.Join(dir, "first"), "")
		opts := restore.Options{Tenant: cluster.Tenant, Into: "copy"}
		dying := s.intercepted(func(request any) error {
			if batch, _ := request.(*pb.ImportVersionsRequest); len(batch.GetVersions()) > 100 {
				time.Sleep(time.Second) // In virtual time, the smaller batch is stored meanwhile.
				return errors.New("killed")
			}
			return nil
		})
		dying.restores(opts, file)
		s.expect("interrupted", len(s.values("copy")), "44")
		s.expect("repeated", s.restores(opts, file), restoredAll)
		s.expect("complete", len(s.values("copy")), "300")

		first, _, _ := strings.Cut(s.values("copy")[0], "=")
		s.Put(first, "later")
		s.expect("another moment", s.restores(opts, s.save(filepath.Join(dir, "second"), "")), "refused")
	})
}

func TestBackup_RestoreKeepsTheLogOfWritesOn(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		audited := func(id string) bool {
			tenant, err := s.conn.GetTenant(s.Context(), &pb.GetTenantRequest{TenantId: id})
			s.Must(err)
			return tenant.GetAudit()
		}
		s.backUp(false)
		_, err := s.conn.SetTenant(s.Context(), &pb.SetTenantRequest{TenantId: cluster.Tenant, Audit: new(true)})
		s.Must(err)
		s.expect("named tenants", namedTenants(s.backUp(true)), fmt.Sprint([]string{cluster.Tenant}))

		s.signUp("existing")
		for _, id := range []string{"existing", "new"} {
			s.restores(restore.Options{Tenant: cluster.Tenant, Into: id}, s.store.Path(""))
			s.expect(id, audited(id), "true")
		}
	})
}

func TestBackup_OneFullBackupFollowsAMissedOne(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		var incremental []bool
		backUp := func() {
			s.Put(fmt.Sprint(len(incremental)), "v")
			result, err := take.ToStore(s.Context(), s.conn, s.store, "", archive.Policy{}, progress.Silent{})
			s.Must(err)
			incremental = append(incremental, result.Incremental)
		}
		for _, n := range s.Nodes() {
			n.Crash()
			backUp()
			s.Heal()
			backUp()
		}
		s.expect("incremental", incremental, "[false false true true true true]")
	})
}

func TestBackup_JobBeginsANewChainForANodeThatHasMissedTheFullBackup(t *testing.T) {
	atJobSite(t, cluster.Config{}, func(s *jobSite) {
		ctx, stop := context.WithCancel(s.Context())
		defer stop()
		log := make(lines, 100)
		ended := make(chan error, 1)
		time.Sleep(5 * time.Second) // The coordinator connects to all nodes.
		s.Node("n3").Crash()
		go func() { ended <- s.job(ctx, log) }()
		s.expectBackup(log, "full")
		s.Node("n3").Start()
		s.expectBackup(log, "minute")
		s.expectBackup(log, "full")

		s.Node("n1").Crash()
		s.expectBackup(log, "minute")
		s.Node("n1").Start()
		s.expectBackup(log, "minute")
		s.expectBackup(log, "minute")
		stop()
		s.Must(<-ended)
	})
}
