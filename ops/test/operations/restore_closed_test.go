package operations_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/backuptest"
	"github.com/pairdb/coordinator/ops/internal/backup/restore"
	"github.com/pairdb/coordinator/ops/internal/backup/take"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/cluster"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

const tenantClosed = "TENANT_CLOSED"

var (
	onlyShop  = restore.Options{Tenant: "shop"}
	mergeShop = restore.Options{Tenant: "shop", Merge: true}
)

// read returns the value of a key as a client gets it, or the reason of the error.
func (s *chainSite) read(tenant, key string) string {
	found, err := s.conn.ReadKeyValue(s.Context(), &pb.ReadKeyValueRequest{TenantId: tenant, Key: key})
	return cmp.Or(remote.Reason(err), string(found.GetValue()))
}

func (s *chainSite) set(req *pb.SetTenantRequest) {
	req.TenantId = cmp.Or(req.TenantId, "shop")
	_, err := s.conn.SetTenant(s.Context(), req)
	s.Must(err)
}

// saveShop is like save, for only the tenant shop.
func (s *chainSite) saveShop(path, since string) string {
	time.Sleep(2 * time.Second)
	_, err := take.ToFile(s.Context(), s.conn, path, take.Options{Tenant: "shop", Since: since}, progress.Silent{})
	s.Must(err)
	return path
}

// beforeImports returns a site whose imports first call a function.
func (s *chainSite) beforeImports(before func() error) *chainSite {
	return s.intercepted(func(request any) error {
		if _, imports := request.(*pb.ImportVersionsRequest); imports {
			return before()
		}
		return nil
	})
}

func (s *chainSite) expectText(what, got, part string) {
	if !strings.Contains(got, part) {
		s.Errorf("%s: got %q, want it to contain %q", what, got, part)
	}
}

// inLaterCluster runs a script in a new cluster whose clocks have passed the backups of an earlier one.
func inLaterCluster(t *testing.T, config cluster.Config, script func(*chainSite)) {
	runChainSite(t, config, func(s *chainSite) {
		time.Sleep(time.Minute)
		script(s)
	})
}

func TestBackup_ClientsAreRefusedUntilTheLastKey(t *testing.T) {
	file := filepath.Join(t.TempDir(), "backup")
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		s.write("shop", "account", "100")
		s.save(file, "")
		for _, tenant := range []string{"its own", "a new", "an empty"} {
			if tenant != "its own" {
				s.leave("shop")
			}
			if tenant == "an empty" {
				s.signUp("shop")
			}
			var during string
			s.beforeImports(func() error {
				during = s.read("shop", "account")
				return nil
			}).restores(restore.Options{Tenant: "shop", Merge: tenant == "its own"}, file)
			s.expect("during a restore into "+tenant+" tenant", during, tenantClosed)
			s.expect("afterwards", s.read("shop", "account"), "100")
		}
	})
}

func TestBackup_InterruptedRestoreLeavesItsTenantClosed(t *testing.T) {
	dir := t.TempDir()
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		for _, id := range []string{"shop", "waiting"} {
			s.signUp(id)
			s.write(id, "k", "v")
		}
		first := s.save(filepath.Join(dir, "first"), "")
		second := s.save(filepath.Join(dir, "second"), "")

		ctx, interrupt := context.WithCancel(s.Context())
		dying := s.beforeImports(func() error {
			interrupt()
			return errors.New("interrupted")
		})
		said := new(backuptest.Transcript)
		_, err := restore.Run(ctx, dying.conn, []string{first}, restore.Options{Merge: true}, said)
		s.expect("failed", err != nil, "true")
		s.expectText("advice", said.Text, "coordinator restore -merge "+first)
		s.expect("the begun tenant", s.read("shop", "k"), tenantClosed)
		s.expect("the next tenant", s.read("waiting", "k"), "v")

		half, err := take.ToFile(s.Context(), s.conn, filepath.Join(dir, "half"), take.Options{}, progress.Silent{})
		s.Must(err)
		s.expect("missing from a backup", half.MissingTenants, "[shop]")
		s.expectText("another backup", s.restores(onlyShop, second), "has a part of another backup")

		s.expect("the same backup", s.restores(mergeShop, first), restoredAll)
		s.expect("at the end", s.read("shop", "k"), "v")
	})
}

func TestBackup_RestoreNoticesThatItsTenantWasOpened(t *testing.T) {
	file := filepath.Join(t.TempDir(), "backup")
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		s.write("shop", "k", "v")
		s.save(file, "")
		opened := s.beforeImports(func() error {
			s.set(&pb.SetTenantRequest{Closed: new(false)})
			return nil
		})
		s.expectText("result", opened.restores(mergeShop, file), "somebody else has opened")
	})
}

func TestBackup_RestoreOpensNoTenantThatAnOperatorHasClosed(t *testing.T) {
	dir := t.TempDir()
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		s.write("shop", "k", "v")
		open := s.save(filepath.Join(dir, "open"), "")
		s.beforeImports(func() error {
			s.set(&pb.SetTenantRequest{Closed: new(true)})
			return nil
		}).mustRestore(mergeShop, open)
		s.expect("closed during the restore", s.read("shop", "k"), tenantClosed)
		closed := s.save(filepath.Join(dir, "closed"), "")
		s.expect("closed before the restore", s.mustRestore(mergeShop, open).Closed, "[shop]")
		s.leave("shop")
		s.expect("closed before the backup", s.mustRestore(onlyShop, closed).Closed, "[shop]")
		s.expect("read", s.read("shop", "k"), tenantClosed)
	})
}

func TestBackup_TenantIsClosedBetweenTheStepsOfAMove(t *testing.T) {
	dir := t.TempDir()
	files := []string{""}
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		for step := range 3 {
			s.write("shop", "k", fmt.Sprint(step+1))
			s.set(&pb.SetTenantRequest{Frozen: new(step == 2)})
			files = append(files, s.saveShop(filepath.Join(dir, fmt.Sprint(step)), files[step]))
		}
	})
	inLaterCluster(t, cluster.Config{}, func(s *chainSite) {
		step := func(n int) string { return s.restores(restore.Options{Since: files[n-1]}, files[n]) }
		s.expectText("without the first step", step(2), "was not restored here")
		step(1)
		s.expect("after the first step", s.read("shop", "k"), tenantClosed)
		s.expectText("without the second step", step(3), "-since must name the backup")
		s.expectText("without -since", s.restores(onlyShop, files[1:3]...), "name that backup with -since")
		step(2)
		s.expect("after the second step", s.read("shop", "k"), tenantClosed)
		step(3)
		s.expect("after the last step", s.read("shop", "k"), "3")
	})
}

func TestBackup_MoveFailsIfClientsHaveWrittenOnBothSides(t *testing.T) {
	dir := t.TempDir()
	var first, second string
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		first = s.save(filepath.Join(dir, "first"), "")
		s.write("shop", "k", "former cluster")
		second = s.save(filepath.Join(dir, "second"), first)
	})
	inLaterCluster(t, cluster.Config{}, func(s *chainSite) {
		s.mustRestore(onlyShop, first)
		s.write("shop", "k", "new cluster")
		s.expectText("result", s.restores(restore.Options{Tenant: "shop", Since: first}, second), "on both sides")
		s.expect("read", s.read("shop", "k"), tenantClosed)
	})
}
