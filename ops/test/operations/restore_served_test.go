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

var onlySettings = restore.Options{Create: true, Tenant: "shop", Prefixes: []string{"cfg/"}}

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
		s.expect("closed by the first backup", s.mustRestore(onlyShop, first).Closed, "[]")
		s.expect("closed by a part of it", s.mustRestore(onlySettings, first).Closed, "[]")

		s.beforeImports(func() error { return errors.New("killed") }).restores(onlyShop, first)
		s.expect("after an interruption", s.restores(onlyShop, first), restoredAll)
		s.expect("read", s.read("shop", "cfg/x"), "3")
		s.expect("the last step again", s.restores(lastStep, last), restoredAll)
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
		copied := s.mustRestore(restore.Options{Create: true, Tenant: "shop", Into: "copy"}, file)
		s.expect("closed copies", copied.Closed, "[]")

		s.makeEmailsUnique()
		s.mustRestore(onlyShop, file)
		s.expect("with the index", s.read("shop", "user/1"), `{"email":"a"}`)
	})
}
