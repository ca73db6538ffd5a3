package operations_test

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/internal/backup/backuptest"
	"github.com/pairdb/coordinator/ops/internal/backup/restore"
	"github.com/pairdb/coordinator/ops/test/cluster"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

var onlySettings = restore.Options{Tenant: "shop", Prefixes: []string{"cfg/"}}

// expectConflict restores twice. Both runs must name a key, and leave the tenant for the operator to open.
func (s *chainSite) expectConflict(key string, opts restore.Options, path string) {
	for range 2 {
		s.expectText("result", s.restores(opts, path), `1 key changed on both sides: "`+key+`"`)
		s.expect("read", s.read("shop", key), tenantClosed)
	}
	s.set(&pb.SetTenantRequest{Closed: new(false)})
}

func TestBackup_RestoreNamesKeysThatChangedOnBothSides(t *testing.T) {
	dir := t.TempDir()
	var first, second, full string
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		s.write("shop", "a", "100")
		s.write("shop", "b", "100")
		time.Sleep(50 * time.Second)
		first = s.save(filepath.Join(dir, "first"), "")
		time.Sleep(20 * time.Second) // The later cluster begins meanwhile.
		s.write("shop", "a", "50")
		s.write("shop", "b", "150")
		s.set(&pb.SetTenantRequest{Frozen: new(true)})
		second = s.save(filepath.Join(dir, "second"), first)
		full = s.save(filepath.Join(dir, "full"), "")
	})

	for order, pause := range map[string]time.Duration{"client first": 0, "client last": time.Minute} {
		for path, since := range map[string]string{second: first, full: ""} {
			t.Run(order+", "+filepath.Base(path), func(t *testing.T) {
				inLaterCluster(t, cluster.Config{}, func(s *chainSite) {
					s.mustRestore(onlyShop, first)
					time.Sleep(pause)
					s.write("shop", "a", "101")
					time.Sleep(time.Minute)
					s.expectConflict("a", restore.Options{Tenant: "shop", Since: since}, path)
					s.expect("the client's write", s.read("shop", "a"), "101")
				})
			})
		}
	}
}

func TestBackup_RestOfABackupMeetsAClientsWrite(t *testing.T) {
	var store string
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		store = s.store.Path("")
		s.signUp("shop")
		s.write("shop", "cfg/x", "1")
		s.write("shop", "balance", "100")
		s.backUp(false)
	})
	inLaterCluster(t, cluster.Config{}, func(s *chainSite) {
		said := new(backuptest.Transcript)
		_, err := restore.Run(s.Context(), s.conn, []string{store}, onlySettings, said)
		s.Must(err)
		s.expectText("advice", said.Text, "use: -prefix cfg/ -since ")
		s.write("shop", "balance", "1")
		s.expectConflict("balance", onlyShop, store)
	})
}

func TestBackup_OlderBackupLeavesAMovedTenantOpen(t *testing.T) {
	dir := t.TempDir()
	var first, last string
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		s.write("shop", "cfg/x", "1")
		first = s.saveShop(filepath.Join(dir, "first"), "")
		s.write("shop", "cfg/x", "2")
		s.set(&pb.SetTenantRequest{Frozen: new(true)})
		last = s.saveShop(filepath.Join(dir, "last"), first)
	})
	inLaterCluster(t, cluster.Config{}, func(s *chainSite) {
		lastStep := restore.Options{Since: first}
		s.mustRestore(onlyShop, first)
		s.mustRestore(lastStep, last)
		s.write("shop", "cfg/x", "3")
		s.expectText("without -merge", s.restores(onlyShop, first), "has had a later backup")
		s.expect("closed by the first backup", s.mustRestore(mergeShop, first).Closed, "[]")
		part := mergeShop
		part.Prefixes = onlySettings.Prefixes
		s.expect("closed by a part of it", s.mustRestore(part, first).Closed, "[]")

		s.beforeImports(func() error { return errors.New("killed") }).restores(mergeShop, first)
		s.expect("after an interruption", s.restores(mergeShop, first), restoredAll)
		s.expect("read", s.read("shop", "cfg/x"), "3")
		s.expect("the last step again", s.restores(lastStep, last), "created [], skipped [shop], failed []")
	})
}

func TestBackup_MoveWaitsForAMissingUniqueIndex(t *testing.T) {
	file := filepath.Join(t.TempDir(), "backup")
	runWithUsers(t, "a", func(s *chainSite) {
		s.set(&pb.SetTenantRequest{Frozen: new(true)})
		s.saveShop(file, "")
	})
	inLaterCluster(t, cluster.Config{}, func(s *chainSite) {
		said := new(backuptest.Transcript)
		_, err := restore.Run(s.Context(), s.conn, []string{file}, onlyShop, said)
		s.Must(err)
		s.expectText("advice", said.Text, "first use: coordinator index create -unique -tenants '*' user/ email")
		s.expect("without the index", s.read("shop", "user/1"), tenantClosed)
		copied := s.mustRestore(restore.Options{Tenant: "shop", Into: "copy"}, file)
		s.expect("closed copies", copied.Closed, "[]")

		s.makeEmailsUnique()
		s.mustRestore(onlyShop, file)
		s.expect("with the index", s.read("shop", "user/1"), `{"email":"a"}`)
	})
}

// untouched returns a site that reports each request which would change a tenant or the indexes.
func (s *chainSite) untouched() *chainSite {
	return s.intercepted(func(request any) error {
		switch request.(type) {
		case *pb.ImportVersionsRequest, *pb.SetTenantRequest, *pb.CreateIndexRequest:
			s.Errorf("the restore has sent a %T", request)
		}
		return nil
	})
}

func TestBackup_RestoreRefusesTheTenantThatWasBackedUp(t *testing.T) {
	runWithUsers(t, "a", func(s *chainSite) {
		s.backUp(false)
		store := s.store.Path("")
		s.Must(s.Engine().Indexes.Delete(s.Context(), usersByEmail()))
		for _, opts := range []restore.Options{onlyShop, {Tenant: "shop", Prefixes: []string{"user/"}}} {
			refusal := s.untouched().restores(opts, store)
			for _, way := range []string{"coordinator undo", "-into NAME", "-merge"} {
				s.expectText("refusal", refusal, way)
			}
		}
		s.expectText("all tenants", s.untouched().restores(restore.Options{}, store), "shop")
	})
}

func TestBackup_RestoreRefusesATenantThatMayHaveForgottenDeletions(t *testing.T) {
	first := filepath.Join(t.TempDir(), "first")
	later := filepath.Join(t.TempDir(), "later")
	changes := filepath.Join(t.TempDir(), "changes")
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		s.write("shop", "voucher", "50")
		s.save(first, "")
		s.write("shop", "page", "1")
		s.save(later, "")
		s.save(changes, first)
	})
	inLaterCluster(t, cluster.Config{}, func(s *chainSite) {
		s.mustRestore(onlyShop, first)
		s.SetSkew(26 * time.Hour)
		time.Sleep(time.Minute)
		s.expectText("refusal", s.untouched().restores(onlyShop, later), "an earlier backup over a day ago")
		catchUp := restore.Options{Tenant: "shop", Since: first}
		s.expectText("refusal of -since", s.untouched().restores(catchUp, changes), "an earlier backup over a day ago")
		s.mustRestore(mergeShop, later)
		s.expect("after a merge", s.read("shop", "page"), "1")
	})
}

func TestBackup_RestoreSkipsATenantThatHasHadTheBackup(t *testing.T) {
	file := filepath.Join(t.TempDir(), "backup")
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		s.write("shop", "cfg/x", "1")
		s.save(file, "")
	})
	inLaterCluster(t, cluster.Config{}, func(s *chainSite) {
		for _, opts := range []restore.Options{onlySettings, onlyShop} {
			s.mustRestore(opts, file)
			s.expect("skipped", s.untouched().mustRestore(opts, file).Skipped, "[shop]")
		}
		s.expect("skipped for a part", s.untouched().mustRestore(onlySettings, file).Skipped, "[shop]")
		s.expect("versions of a merge", s.mustRestore(mergeShop, file).Versions, "1")
	})
}
