package operations_test

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/restore"
	"github.com/pairdb/coordinator/ops/internal/backup/undo"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/cluster"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// sendEvent sends one request of each kind with an idempotency key.
// The increment may fail for one of the given reasons.
func (s *chainSite) sendEvent(tenant, event string, refusals ...string) {
	_, err := s.conn.WriteKeyValue(s.Context(), &pb.WriteKeyValueRequest{
		TenantId: tenant, Key: "last", Value: []byte(event), IdempotencyKey: event,
	})
	s.Must(err)
	_, err = s.conn.IncrementKeyValue(s.Context(), &pb.IncrementKeyValueRequest{
		TenantId: tenant, Key: "single", Delta: 1, IdempotencyKey: event,
	})
	if !slices.Contains(refusals, remote.Reason(err)) {
		s.Must(err)
	}
	_, err = s.conn.Transact(s.Context(), &pb.TransactRequest{
		TenantId: tenant, IdempotencyKey: event, Then: []*pb.Step{{Kind: pb.Step_KIND_INCREMENT, Key: "sum", Delta: 1}},
	})
	s.Must(err)
}

// expectEvents repeats the events up to a number, newest first. They must all have taken effect once.
func (s *chainSite) expectEvents(tenant string, count int, refusals ...string) {
	for n := count; n > 0; n-- {
		s.sendEvent(tenant, fmt.Sprint(n), refusals...)
	}
	got := []string{s.read(tenant, "last"), s.read(tenant, "single"), s.read(tenant, "sum")}
	s.expect("the keys of "+tenant, got, fmt.Sprint([]int{count, count, count}))
}

func TestBackup_RetryAfterARestoreIsRecognized(t *testing.T) {
	for _, onNodes := range []bool{false, true} {
		t.Run(fmt.Sprint("records on the nodes: ", onNodes), func(t *testing.T) {
			var store string
			runChainSite(t, cluster.Config{ClusterStore: onNodes}, func(s *chainSite) {
				store = s.store.Path("")
				s.signUp("shop")
				for n := range 3 { // The last backups find their keys through the nodes' journals.
					s.sendEvent("shop", fmt.Sprint(n+1))
					s.backUp(n > 0)
				}
			})

			// Each restore leads to another keyspace.
			inLaterCluster(t, cluster.Config{ClusterStore: !onNodes}, func(s *chainSite) {
				result := s.mustRestore(restore.Options{Tenant: "shop", Into: "copy"}, store)
				s.expect("versions", result.Versions, "3")
				s.expectEvents("copy", 3)

				s.sendEvent("copy", "4")
				file := s.save(filepath.Join(t.TempDir(), "backup"), "")
				s.leave("copy")
				s.mustRestore(restore.Options{Tenant: "copy"}, file)
				s.expectEvents("copy", 4)
			})
		})
	}
}

func TestBackup_RetryIsRecognizedIfOnlyOneClusterHasAUniqueIndex(t *testing.T) {
	const longAgo = 2*cluster.IdempotencyTTL + 4*coord.StampLife // An index is no recent change after that.
	declare := func(s *chainSite) {
		_, err := s.conn.MakeUnique(s.Context(), coord.Index{Tenants: "*", Fields: []string{"id"}}, progress.Silent{})
		s.Must(err)
	}
	for _, onNodes := range []bool{false, true} {
		for _, inFormer := range []bool{false, true} {
			t.Run(fmt.Sprintf("on the nodes: %t, former has it: %t", onNodes, inFormer), func(t *testing.T) {
				file := filepath.Join(t.TempDir(), "backup")
				config := cluster.Config{ClusterStore: onNodes}
				runChainSite(t, config, func(s *chainSite) {
					s.signUp("shop")
					if inFormer {
						declare(s)
					}
					time.Sleep(longAgo)
					s.sendEvent("shop", "1")
					s.sendEvent("shop", "2")
					s.saveShop(file, "")
				})
				inLaterCluster(t, config, func(s *chainSite) {
					if !inFormer {
						declare(s)
					}
					time.Sleep(longAgo)
					s.mustRestore(restore.Options{Tenant: "shop", Into: "copy"}, file)
					var refusals []string
					if !onNodes && !inFormer { // The copy of a record does not say that its increment has finished.
						refusals = []string{"OUTCOME_UNKNOWN"}
					}
					s.expectEvents("copy", 2, refusals...)
					s.sendEvent("copy", "3")
					s.expectEvents("copy", 3, refusals...)
				})
			})
		}
	}
}

func TestBackup_PartOfABackupAcknowledgesNoRetry(t *testing.T) {
	file := filepath.Join(t.TempDir(), "backup")
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		s.write("shop", "cfg/x", "1")
		s.sendEvent("shop", "1")
		s.save(file, "")
	})
	inLaterCluster(t, cluster.Config{}, func(s *chainSite) {
		s.mustRestore(onlySettings, file)
		_, err := s.conn.Transact(s.Context(), &pb.TransactRequest{
			TenantId: "shop", IdempotencyKey: "1",
			Then: []*pb.Step{{Kind: pb.Step_KIND_INCREMENT, Key: "sum", Delta: 1}},
		})
		s.expect("the retry", remote.Reason(err), "IDEMPOTENCY_KEY_CONFLICT")
		for range 2 {
			s.sendEvent("shop", "2")
		}
		s.expect("after a later request and its retry", s.read("shop", "sum"), "1")
	})
}

func TestBackup_RetryOfAnUndoneWriteIsRefusedAfterARestore(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		opts := undo.Options{Tenant: "shop", From: s.backUp(false).Time}
		s.sendEvent("shop", "1")
		opts.To = s.backUp(true).Time
		_, err := undo.Run(s.Context(), s.conn, []string{s.store.Path("")}, opts, progress.Silent{})
		s.Must(err)
		s.backUp(true)
		s.leave("shop")
		s.mustRestore(onlyShop, s.store.Path(""))

		_, err = s.conn.IncrementKeyValue(s.Context(), &pb.IncrementKeyValueRequest{
			TenantId: "shop", Key: "single", Delta: 1, IdempotencyKey: "1",
		})
		s.expect("the retry", remote.Reason(err), "IDEMPOTENCY_KEY_CONFLICT")
	})
}

// revoked lists the subjects and tenants whose tokens are revoked.
func (s *chainSite) revoked() (names []string, before map[string]int64) {
	list, err := s.conn.ListRevocations(s.Context(), new(pb.ListRevocationsRequest))
	s.Must(err)
	before = map[string]int64{}
	for _, r := range list.GetRevocations() {
		names = append(names, r.GetSubject()+r.GetTenantId())
		before[r.GetSubject()+r.GetTenantId()] = r.GetIssuedBefore()
	}
	return names, before
}

func TestBackup_RevocationsPrecedeTheKeys(t *testing.T) {
	var store string
	var saved map[string]int64
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		store = s.store.Path("")
		for _, id := range []string{"shop", "taken", "gone"} {
			s.signUp(id)
			s.write(id, "k", "v")
		}
		s.leave("gone")
		s.backUp(false)
		for _, req := range []*pb.RevokeTokensRequest{{Subject: "cart"}, {TenantId: "shop"}, {TenantId: "taken"}} {
			_, err := s.conn.RevokeTokens(s.Context(), req)
			s.Must(err)
		}
		s.backUp(true) // It names no tenant, so a restore of one tenant opens only its manifest.
		_, saved = s.revoked()
	})

	inLaterCluster(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("taken")
		s.write("taken", "k", "of another customer")
		var during []string
		watched := s.beforeImports(func() error {
			during, _ = s.revoked()
			return nil
		})
		watched.mustRestore(restore.Options{Tenant: "shop", Into: "copy"}, store)
		s.expect("under another name", during, "[cart]")
		watched.mustRestore(onlyShop, store)
		s.expect("one tenant", during, "[cart shop]")
		watched.mustRestore(restore.Options{}, store)
		during, _ = s.revoked() // No key was left to restore.
		s.expect("all tenants", during, "[cart gone shop]")

		_, applied := s.revoked()
		s.expect("the time, from which tokens are valid", applied["cart"], fmt.Sprint(saved["cart"]))
	})
}
