package operations_test

import (
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/restore"
	"github.com/pairdb/coordinator/ops/internal/backup/take"
	"github.com/pairdb/coordinator/ops/internal/backup/undo"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/test/cluster"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// These texts are both values, and the conditions that match them.
const openOrder, paidOrder = `{"status": "open"}`, `{"status": "paid"}`

func ordersBy(tenants coord.TenantPattern, field string) coord.Index {
	return coord.Index{Tenants: tenants, Prefix: "order/", Fields: []string{field}}
}

func (s *chainSite) declare(indexes ...coord.Index) {
	for _, x := range indexes {
		s.Must(s.Engine().Indexes.Create(s.Context(), x))
	}
}

// openShop creates the tenant shop with three orders, of which the last is paid.
func (s *chainSite) openShop() {
	s.signUp("shop")
	s.write("shop", "order/1", openOrder)
	s.write("shop", "order/2", openOrder)
	s.write("shop", "order/3", paidOrder)
}

// changeOrders updates, deletes and creates an order.
func (s *chainSite) changeOrders() {
	s.write("shop", "order/1", paidOrder)
	_, err := s.conn.DeleteKeyValue(s.Context(), &pb.DeleteKeyValueRequest{TenantId: "shop", Key: "order/3"})
	s.Must(err)
	s.write("shop", "order/4", openOrder)
}

func (s *chainSite) expectOrders(when, where string, keys ...string) {
	s.ExpectMatching(when, coord.QueryRequest{Tenant: "shop", Prefix: "order/", Where: where}, keys...)
}

func (s *chainSite) mustRestore(opts restore.Options, path string) *restore.Result {
	result, err := restore.Run(s.Context(), s.conn, []string{path}, opts, progress.Silent{})
	s.Must(err)
	return result
}

func TestBackup_HasTheFormatsOfThePreviousRelease(t *testing.T) {
	runChainSite(t, cluster.Config{BeforeUpgrade: true}, func(s *chainSite) {
		s.declare(ordersBy("*", "status"))
		s.expect("formats", s.formats(s.backUp(false)), "8 7")
	})
}

func TestBackup_WholeRestoreDeclaresIndexesBeforeItImports(t *testing.T) {
	var store string
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		store = s.store.Path("")
		s.openShop()
		s.declare(ordersBy("*", "dropped"), ordersBy("shop", "status"))
		s.backUp(false)
		s.changeOrders()
		s.Must(s.Engine().Indexes.Delete(s.Context(), ordersBy("*", "dropped")))
		s.declare(ordersBy("*", "cents"))
		s.backUp(true)
	})

	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		time.Sleep(time.Minute) // Virtual time has begun again, so the backup lies in the future.
		const declared = "[{shop order/ [status]} {* order/ [cents]}]"
		observed := s.intercepted(func(request any) error {
			if _, imports := request.(*pb.ImportVersionsRequest); imports {
				s.expect("indexes at an import", definitions(s.Topology().Indexes), declared)
			}
			return nil
		})
		s.expect("created", definitions(observed.mustRestore(restore.Options{}, store).CreatedIndexes), declared)
		s.expectOrders("after the restore", openOrder, "order/2", "order/4")
		s.expectOrders("after the restore", paidOrder, "order/1")
		s.expect("created by a repetition", s.mustRestore(restore.Options{}, store).CreatedIndexes, "[]")
	})
}

// definitions describes some indexes without their formats and flags.
func definitions(indexes []coord.Index) (described []string) {
	for _, x := range indexes {
		described = append(described, fmt.Sprintf("{%s %s %v}", x.Tenants, x.Prefix, x.Fields))
	}
	return described
}

func TestBackup_RestoreOfATenantOnlyNamesMissingIndexes(t *testing.T) {
	var store string
	single := filepath.Join(t.TempDir(), "shop.backup")
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		store = s.store.Path("")
		s.openShop()
		s.backUp(false)
		// Only a backup that does not mention the tenant has the definitions.
		s.declare(ordersBy("shop", "status"), ordersBy("sh*", "cents"), ordersBy("blog", "author"))
		s.expect("tenants of the minute backup", namedTenants(s.backUp(true)), "[]")
		_, err := take.ToFile(s.Context(), s.conn, single, take.Options{Tenant: "shop"}, progress.Silent{})
		s.Must(err)
	})

	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		time.Sleep(time.Minute) // Virtual time has begun again, so the backup lies in the future.
		s.declare(ordersBy("*", "status"))
		for _, c := range []struct {
			opts       restore.Options
			path, want string
		}{
			{restore.Options{Tenant: "shop"}, store, "[{sh* order/ [cents]}]"},
			{restore.Options{Tenant: "shop", Into: "copy"}, single, "[{copy order/ [cents]}]"},
			{restore.Options{}, single, "[{sh* order/ [cents]}]"},
		} {
			missing := s.mustRestore(c.opts, c.path).MissingIndexes
			s.expect(c.opts.CommandLine([]string{c.path}), definitions(missing), c.want)
		}
		s.expect("indexes", definitions(s.Topology().Indexes), "[{* order/ [status]}]")
		s.expectOrders("after the restore", openOrder, "order/1", "order/2")
	})
}

func TestBackup_IndexesFollowAnUndo(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.declare(ordersBy("*", "status"))
		s.openShop()
		opts := undo.Options{Tenant: "shop", From: s.backUp(false).Time}
		s.changeOrders()
		opts.To = s.backUp(true).Time
		s.expectOrders("before the undo", openOrder, "order/2", "order/4")

		_, err := undo.Run(s.Context(), s.conn, []string{s.store.Path("")}, opts, progress.Silent{})
		s.Must(err)
		s.expectOrders("after the undo", openOrder, "order/1", "order/2")
		s.expectOrders("after the undo", paidOrder, "order/3")
	})
}
