package operations_test

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/restore"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/test/cluster"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

func usersByEmail() coord.Index {
	return coord.Index{Tenants: "*", Prefix: "user/", Fields: []string{"email"}}
}

func (s *chainSite) makeEmailsUnique() {
	_, err := s.conn.MakeUnique(s.Context(), usersByEmail(), progress.Silent{})
	s.Must(err)
}

func (s *chainSite) setEmail(user int, email string) {
	s.write("shop", fmt.Sprint("user/", user), fmt.Sprintf(`{"email":%q}`, email))
}

func (s *chainSite) deleteUser(user int) {
	req := &pb.DeleteKeyValueRequest{TenantId: "shop", Key: fmt.Sprint("user/", user)}
	_, err := s.conn.DeleteKeyValue(s.Context(), req)
	s.Must(err)
}

func (s *chainSite) expectHolders(email string, keys ...string) {
	where := fmt.Sprintf(`{"email":%q}`, email)
	s.ExpectMatching(email, coord.QueryRequest{Tenant: "shop", Prefix: "user/", Where: where}, keys...)
}

// runWithUsers runs a test in a tenant whose users 1, 2 and so on have unique addresses.
func runWithUsers(t *testing.T, emails string, test func(*chainSite)) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		s.makeEmailsUnique()
		for i, email := range strings.Fields(emails) {
			s.setEmail(i+1, email)
		}
		test(s)
	})
}

func TestBackup_OmitsGuards(t *testing.T) {
	runWithUsers(t, "a b", func(s *chainSite) {
		full := s.backUp(false)
		s.setEmail(3, "c")
		next := s.backUp(true)
		for _, object := range []string{full.DataObject(), next.DataObject()} {
			data, err := os.ReadFile(s.store.Path(object))
			s.Must(err)
			s.expect("has users", bytes.Contains(data, []byte(`{"email":`)), "true")
			s.expect("has guards", bytes.Contains(data, []byte(coord.RequestPrefix)), "false")
		}
		s.expect("versions of the full backup", full.Versions, "2")
	})
}

func TestBackup_WholeRestoreChecksAUniqueIndexAfterTheKeys(t *testing.T) {
	var store string
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		store = s.store.Path("")
		s.signUp("shop")
		s.setEmail(1, "a")
		s.setEmail(2, "a")
		s.makeEmailsUnique()
		s.backUp(false)
	})
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		time.Sleep(time.Minute) // Virtual time has begun again, so the backup lies in the future.
		result := s.mustRestore(restore.Options{}, store)
		s.expect("duplicates", result.UniqueIndexes[0].First, "[{shop user/1 user/2 }]")
		s.expectHolders("a", "user/1", "user/2")
		s.expect("closed", result.Closed, "[shop]")
		x := s.Topology().Indexes[0]
		s.expect("unique and checked", []bool{x.Unique, x.Checked}, "[true false]")
	})
}

func TestBackup_DuplicatesKeepATenantClosed(t *testing.T) {
	runWithUsers(t, "a", func(s *chainSite) {
		s.backUp(false)
		store := s.store.Path("")
		s.leave("shop")
		s.signUp("shop")
		s.setEmail(2, "a")
		merge := restore.Options{Tenant: "shop", Into: "shop", Merge: true}
		s.expectText("result", s.restores(merge, store), "1 duplicate")
		s.expect("read", s.read("shop", "user/1"), tenantClosed)

		_, err := s.Engine().Writes.Update(s.Context(), coord.Free{}, coord.UpdateRequest{
			Tenant: "shop", Key: "user/2", Update: func(coord.State, time.Time) (coord.Mutation, any) {
				return coord.Mutation{Kind: coord.MutationDelete}, nil
			},
		})
		s.Must(err)
		s.expect("without the duplicate", s.restores(merge, store), restoredAll)
		s.expect("read at the end", s.read("shop", "user/1"), `{"email":"a"}`)
	})
}

func TestBackup_ValuesThatCannotBeComparedKeepNoTenantClosed(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		const offender = `{"email":NaN}`
		s.signUp("shop")
		s.write("shop", "user/1", offender)
		s.backUp(false)
		s.leave("shop")
		s.signUp("shop")
		s.makeEmailsUnique()

		result := s.mustRestore(restore.Options{Tenant: "shop", Into: "shop"}, s.store.Path(""))
		s.expect("reported", result.Duplicates, "[{shop user/1  the value is no valid JSON: it has NaN at byte 9}]")
		s.expect("read", s.read("shop", "user/1"), offender)
	})
}

func TestBackup_NoDeclarationTrustsACheckFromBeforeARestore(t *testing.T) {
	runWithUsers(t, "a", func(s *chainSite) {
		s.backUp(false)
		s.leave("shop")
		s.signUp("shop")
		s.setEmail(2, "a")
		s.intercepted(func(request any) error {
			if _, checks := request.(*pb.EnforceUniqueRequest); checks {
				return errors.New("killed")
			}
			return nil
		}).restores(restore.Options{Tenant: "shop", Into: "shop", Merge: true}, s.store.Path(""))

		check, err := s.conn.MakeUnique(s.Context(), usersByEmail(), progress.Silent{})
		s.Must(err)
		s.expect("duplicates", check.First, "[{shop user/1 user/2 }]")
	})
}

func TestBackup_PlainIndexDoesNotReplaceAUniqueOne(t *testing.T) {
	runWithUsers(t, "a", func(s *chainSite) {
		s.backUp(false)
		flag := usersByEmail()
		flag.Unique = true
		s.Must(s.Engine().Indexes.Delete(s.Context(), flag))
		missing := s.mustRestore(mergeShop, s.store.Path("")).MissingIndexes
		s.expect("command", missing[0].Command("create"), "coordinator index create -unique -tenants '*' user/ email")
	})
}

func TestUnique_UndoBringsBackAUserUnlessTheAddressIsTaken(t *testing.T) {
	runWithUsers(t, "a b", func(s *chainSite) {
		opts := s.around(func() {
			s.deleteUser(1)
			s.deleteUser(2)
		})
		s.setEmail(3, "b")
		result := s.runUndo(opts)
		s.expect("written", result.Applied, "false")
		s.expect("conflict", result.Conflicts[0].Key, "user/2")
		s.expectHolders("a")

		opts.SkipConflicts = true
		s.expect("counts", s.runUndo(opts).Counts, "map[conflict:1 restore:1]")
		s.expectHolders("a", "user/1")
		s.expectHolders("b", "user/3")
	})
}

func TestUnique_UndoRepeatsKeysWhoseValuesItFrees(t *testing.T) {
	const emails = "a b c d e f g h"
	runWithUsers(t, emails, func(s *chainSite) {
		opts := s.around(func() { // Each user takes the address of the previous one.
			for i, email := range strings.Fields("z " + emails)[:8] {
				s.setEmail(i+1, email)
			}
			s.fillBeyondATransaction("bad")
		})
		s.expect("counts", s.runUndo(opts).Counts, "map[delete:2502 restore:8]")
		s.expectHolders("a", "user/1")
	})
}

func TestUnique_UndoOrdersTheChainsOfValues(t *testing.T) {
	const users = coord.MaxTakenValues + 20 // The undo fits into no transaction.
	for _, step := range []int{1, -1} {
		runWithUsers(t, "", func(s *chainSite) {
			for user := range users {
				s.setEmail(user, fmt.Sprint(user*step))
			}
			s.setEmail(1000, "left")
			s.setEmail(1001, "right")
			opts := s.around(func() {
				for i := range users {
					user := i
					if step > 0 {
						user = users - 1 - i
					}
					s.setEmail(user, fmt.Sprint(user*step+1))
				}
				s.setEmail(1000, "aside")
				s.setEmail(1001, "left")
				s.setEmail(1000, "right")
			})

			before := s.transactions()
			s.expect("counts", s.runUndo(opts).Counts, fmt.Sprintf("map[conflict:2 restore:%d]", users))
			if got := s.transactions() - before; got > 2*(users+2) {
				s.Errorf("the undo has needed %d transactions, want at most two for each key", got)
			}
		})
	}
}

// transactions counts those that have ended at any coordinator.
func (s *chainSite) transactions() (count uint64) {
	for _, c := range s.Coordinators {
		stats := c.Engine().Counters().Transactions
		count += stats.Committed + stats.Unchanged + stats.NotApplied
	}
	return count
}

func TestUnique_UndoSwapsValuesBack(t *testing.T) {
	runWithUsers(t, "a b", func(s *chainSite) {
		opts := s.around(func() {
			s.setEmail(1, "z")
			s.setEmail(2, "a")
			s.setEmail(1, "b")
		})
		s.expect("counts", s.runUndo(opts).Counts, "map[restore:2]")
		s.expectHolders("a", "user/1")
	})
}
