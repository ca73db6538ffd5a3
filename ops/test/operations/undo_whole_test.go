package operations_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/backup/undo"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/test/cluster"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// around makes a backup before and after a mistake, and returns the options that undo it.
func (s *chainSite) around(mistake func()) undo.Options {
	opts := undo.Options{Tenant: "shop", From: s.backUp(false).Time}
	mistake()
	opts.To = s.backUp(true).Time
	return opts
}

func (s *chainSite) tryUndo(opts undo.Options, reporter progress.Reporter) (*undo.Result, error) {
	report, err := undo.Run(s.Context(), s.conn, []string{s.store.Path("")}, opts, reporter)
	if err != nil {
		return nil, err
	}
	return report.Tenants[0], nil
}

func (s *chainSite) runUndo(opts undo.Options) *undo.Result {
	result, err := s.tryUndo(opts, progress.Silent{})
	s.Must(err)
	return result
}

// fillBeyondATransaction writes 2,502 keys.
func (s *chainSite) fillBeyondATransaction(value string) {
	for third := range 3 {
		req := &pb.BatchWriteRequest{TenantId: "shop"}
		for i := range coord.MaxTransactionKeys/3 + 1 {
			key := fmt.Sprint("pad/", third, "/", i)
			req.Items = append(req.Items, &pb.BatchWriteItem{Key: key, Value: []byte(value)})
		}
		_, err := s.conn.BatchWrite(s.Context(), req)
		s.Must(err)
	}
}

func (s *chainSite) expectStored(key, want string) {
	found, err := s.Engine().Locks.Read(s.Context(), coord.Free{}, coord.ReadRequest{Tenant: "shop", Key: key})
	if !errors.Is(err, coord.ErrKeyNotFound) {
		s.Must(err)
	}
	s.expect("the value of "+key, string(found.Value), want)
}

func (s *chainSite) expectShopClosed(want bool) {
	tenant, err := s.conn.GetTenant(s.Context(), &pb.GetTenantRequest{TenantId: "shop"})
	s.Must(err)
	s.expect("the tenant is closed", tenant.Closed, fmt.Sprint(want))
}

// withTransfer runs a test with the options that undo a transfer from a to b.
func withTransfer(t *testing.T, test func(*chainSite, undo.Options)) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		s.write("shop", "a", "100")
		s.write("shop", "b", "100")
		test(s, s.around(func() {
			s.write("shop", "a", "90")
			s.write("shop", "b", "110")
		}))
	})
}

func TestBackup_SmallUndoWritesNothingAfterALateConflict(t *testing.T) {
	withTransfer(t, func(s *chainSite, opts undo.Options) {
		result, err := s.tryUndo(opts, beforeWriting{call: func() { s.write("shop", "b", "111") }})
		s.Must(err)
		s.expect("written", result.Applied, "false")
		s.expect("counts", result.Counts, "map[conflict:1 restore:1]")
		s.expectStored("a", "90")
		s.expectShopClosed(false)
	})
}

func TestBackup_UndoTakesNoEqualBalanceForUndone(t *testing.T) {
	withTransfer(t, func(s *chainSite, opts undo.Options) {
		refill := func() { s.write("shop", "a", "100") }
		late, err := s.tryUndo(opts, beforeWriting{call: refill})
		s.Must(err)
		s.expect("refilled after the check", late.Counts, "map[conflict:1 restore:1]")
		for _, opts.Plan = range []bool{true, false} {
			s.expect("refilled before the check", s.runUndo(opts).Counts, "map[conflict:1 restore:1]")
		}
		s.expectStored("b", "110")

		opts.SkipConflicts = true
		s.expect("skipped", s.runUndo(opts).Counts, "map[conflict:1 restore:1]")
		opts.SkipConflicts = false
		s.expect("repeated", s.runUndo(opts).Counts, "map[none:2]")
	})
}

func TestBackup_UndoTakesNoRedeemedVoucherForUndone(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		s.write("shop", "account", "100")
		opts := s.around(func() {
			s.write("shop", "account", "90")
			s.write("shop", "voucher", "10")
		})
		_, err := s.conn.DeleteKeyValue(s.Context(), &pb.DeleteKeyValueRequest{TenantId: "shop", Key: "voucher"})
		s.Must(err)
		s.expect("counts", s.runUndo(opts).Counts, "map[conflict:1 restore:1]")
		s.expectStored("account", "90")
	})
}

func TestBackup_KeyThatExpiresDuringAnUndoIsNoConflict(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		opts := s.around(func() {
			s.write("shop", "cart", "bad")
			req := &pb.WriteKeyValueRequest{TenantId: "shop", Key: "session", Value: []byte("bad"), TtlSeconds: 300}
			_, err := s.conn.WriteKeyValue(s.Context(), req)
			s.Must(err)
		})
		slow := s.intercepted(func(request any) error {
			if req, _ := request.(*pb.UndoChangesRequest); req.GetPlan() {
				time.Sleep(30 * time.Second)
			}
			return nil
		})
		slow.store = s.store
		time.Sleep(time.Until(opts.To.Add(280 * time.Second)))
		s.expect("counts", slow.runUndo(opts).Counts, "map[delete:1 none:1]")
	})
}

func TestBackup_LargeUndoThatWasKilledBeforeItsCheckTakesNoEqualBalanceForUndone(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		s.write("shop", "a", "100")
		opts := s.around(func() {
			s.write("shop", "a", "90")
			s.fillBeyondATransaction("bad")
		})
		s.write("shop", "a", "100")
		closed := false
		dying := s.intercepted(func(request any) error {
			if closed {
				return status.Error(codes.Internal, "killed")
			}
			_, closed = request.(*pb.SetTenantRequest)
			return nil
		})
		dying.store = s.store
		_, err := dying.tryUndo(opts, progress.Silent{})
		s.expect("killed", err != nil, "true")
		s.expectShopClosed(true)

		result := s.runUndo(opts)
		s.expect("conflicts and writes", fmt.Sprint(result.Counts[undo.ActionConflict], result.Applied), "1 false")
		s.expectShopClosed(false)
	})
}

// The first run records its period while the tenant is open, and a conflict withholds its transaction.
func TestBackup_UndoOfATenantThatWasClosedLaterTakesNoEqualBalanceForUndone(t *testing.T) {
	withTransfer(t, func(s *chainSite, opts undo.Options) {
		_, err := s.tryUndo(opts, beforeWriting{call: func() { s.write("shop", "a", "100") }})
		s.Must(err)
		_, err = s.conn.SetTenant(s.Context(), &pb.SetTenantRequest{TenantId: "shop", Closed: new(true)})
		s.Must(err)

		s.expect("counts", s.runUndo(opts).Counts, "map[conflict:1 restore:1]")
		s.expectStored("b", "110")
	})
}

// undoCalls passes each call of UndoChanges that writes to a function.
type undoCalls struct {
	pb.CoordinatorServiceClient
	write func(req *pb.UndoChangesRequest) (*pb.UndoChangesResponse, error)
}

func (c undoCalls) UndoChanges(
	ctx context.Context, req *pb.UndoChangesRequest, _ ...grpc.CallOption,
) (*pb.UndoChangesResponse, error) {
	if req.Plan {
		return c.CoordinatorServiceClient.UndoChanges(ctx, req)
	}
	return c.write(req)
}

// interceptUndo lets each call of UndoChanges that writes take effect, and then end with the error of f.
func (s *chainSite) interceptUndo(f func() error) (lift func()) {
	inner := s.conn.CoordinatorServiceClient
	write := func(req *pb.UndoChangesRequest) (*pb.UndoChangesResponse, error) {
		response, err := inner.UndoChanges(s.Context(), req)
		s.Must(err)
		return response, f()
	}
	s.conn.CoordinatorServiceClient = undoCalls{inner, write}
	return func() { s.conn.CoordinatorServiceClient = inner }
}

func TestBackup_SmallUndoKnowsItsResultAfterALostResponse(t *testing.T) {
	withTransfer(t, func(s *chainSite, opts undo.Options) {
		var lift func()
		lift = s.interceptUndo(func() error {
			lift()
			s.write("shop", "b", "101")
			return status.Error(codes.Unavailable, "the connection has broken")
		})
		result := s.runUndo(opts)
		s.expect("written", result.Applied, "true")
		s.expect("counts", result.Counts, "map[restore:2]")
	})
}

func TestBackup_LargeUndoKeepsItsTenantClosedUntilItIsDone(t *testing.T) {
	withTransfer(t, func(s *chainSite, small undo.Options) {
		large := s.around(func() { s.fillBeyondATransaction("bad") })
		lift := s.interceptUndo(func() error { return status.Error(codes.Internal, "interrupted") })
		said := new(printed)
		_, err := s.tryUndo(large, said)
		lift()
		s.expect("the error", status.Code(err), "Internal")
		s.expect("the advice", strings.Contains(said.text, "stays closed; to continue, run the same"), "true")
		s.expectShopClosed(true)

		s.expect("another undo", s.runUndo(small).Counts, "map[restore:2]")
		s.expectShopClosed(true)

		result := s.runUndo(large)
		s.expect("undone keys", result.Counts[undo.ActionDelete]+result.Counts[undo.ActionNone], "2502")
		s.expectShopClosed(false)
	})
}

func TestBackup_LargeUndoOpensItsTenantAfterTheStoreWentBack(t *testing.T) {
	withManyTakings(t, func(s *chainSite, opts undo.Options) {
		whileOpen := s.DumpMetadata()
		s.interceptUndo(func() error {
			s.RevertMetadata(whileOpen)
			return nil
		})
		s.expect("counts", s.runUndo(opts).Counts, "map[restore:101]")

		// Each change restores the store first.
		_, err := s.conn.SetTenant(s.Context(), &pb.SetTenantRequest{TenantId: "shop", Frozen: new(false)})
		s.Must(err)
		s.expectShopClosed(false)
	})
}

func TestBackup_LargeUndoLeavesAnOperatorsClosingAlone(t *testing.T) {
	withManyTakings(t, func(s *chainSite, opts undo.Options) {
		s.interceptUndo(func() error {
			_, err := s.conn.SetTenant(s.Context(), &pb.SetTenantRequest{TenantId: "shop", Closed: new(true)})
			return err
		})
		s.expect("counts", s.runUndo(opts).Counts, "map[restore:101]")
		s.expectShopClosed(true)
	})
}

// printed is a reporter that keeps its messages.
type printed struct {
	progress.Silent
	text string
}

func (p *printed) Printf(format string, args ...any) { p.text += fmt.Sprintf(format, args...) }

// withManyTakings runs a test with the options of an undo that has few keys, but fits into no transaction.
func withManyTakings(t *testing.T, test func(*chainSite, undo.Options)) {
	var emails []string
	for i := range coord.MaxTakenValues + 1 {
		emails = append(emails, fmt.Sprint(i))
	}
	runWithUsers(t, strings.Join(emails, " "), func(s *chainSite) {
		test(s, s.around(func() {
			for i := range emails {
				s.deleteUser(i + 1)
			}
		}))
	})
}

func TestBackup_UndoBeyondATransactionStaysClosedAfterATakenValue(t *testing.T) {
	withManyTakings(t, func(s *chainSite, opts undo.Options) {
		s.setEmail(999, "0")
		s.expect("counts", s.runUndo(opts).Counts, "map[conflict:1 restore:100]")
		s.expectShopClosed(true)

		opts.SkipConflicts = true
		s.runUndo(opts)
		s.expectShopClosed(false)
	})
}

func TestBackup_LargeUndoOpensItsTenantIfItWritesNothing(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		opts := s.around(func() { s.fillBeyondATransaction("bad") })
		s.write("shop", "pad/0/0", "good")
		s.expect("written", s.runUndo(opts).Applied, "false")
		s.expectShopClosed(false)

		_, err := s.conn.SetTenant(s.Context(), &pb.SetTenantRequest{TenantId: "shop", Closed: new(true)})
		s.Must(err)
		s.runUndo(opts)
		s.expectShopClosed(true)
	})
}

func TestBackup_UndoKeepsWritesOutsideItsPeriod(t *testing.T) {
	runChainSite(t, cluster.Config{}, func(s *chainSite) {
		s.signUp("shop")
		moment := func() time.Time {
			time.Sleep(time.Second)
			defer time.Sleep(time.Second)
			return time.Now()
		}
		var start, end time.Time
		opts := s.around(func() {
			s.write("shop", "earlier", "good")
			s.write("shop", "overwritten", "good")
			start = moment()
			s.write("shop", "overwritten", "bad")
			s.write("shop", "within", "bad")
			end = moment()
			s.write("shop", "later", "good")
		})
		opts.Start = start
		opts.End = end
		result := s.runUndo(opts)
		s.expect("keys with writes outside", result.Outside, "3")
		s.expect("written", result.Applied, "false")
		s.expectStored("within", "bad")

		opts.Prefixes = []string{"within"}
		s.expect("written with a prefix", s.runUndo(opts).Applied, "true")
		s.expectStored("within", "")
	})
}

// keyedWrites sends each kind of write with an idempotency key, and returns the status codes.
func (s *chainSite) keyedWrites(name string) (got []codes.Code) {
	note := func(_ any, err error) { got = append(got, status.Code(err)) }
	for _, prefix := range []string{"plain/", "user/"} {
		key := prefix + name
		note(s.conn.WriteKeyValue(s.Context(), &pb.WriteKeyValueRequest{
			TenantId: "shop", Key: key, Value: []byte("1"), IdempotencyKey: "put",
		}))
		note(s.conn.IncrementKeyValue(s.Context(), &pb.IncrementKeyValueRequest{
			TenantId: "shop", Key: key, Delta: 1, IdempotencyKey: "add",
		}))
		note(s.conn.Transact(s.Context(), &pb.TransactRequest{
			TenantId: "shop", IdempotencyKey: key, Then: []*pb.Step{{Kind: pb.Step_KIND_INCREMENT, Key: key, Delta: 1}},
		}))
	}
	return got
}

func TestBackup_UndoRefusesTheRetriesOfItsPeriod(t *testing.T) {
	const accepted = "[OK OK OK OK OK OK]"
	for _, onNodes := range []bool{false, true} {
		runChainSite(t, cluster.Config{ClusterStore: onNodes}, func(s *chainSite) {
			s.signUp("shop")
			s.makeEmailsUnique()
			s.keyedWrites("before")
			opts := s.around(func() { s.keyedWrites("within") })
			s.keyedWrites("after")
			s.runUndo(opts)

			refused := strings.ReplaceAll(accepted, "OK", "AlreadyExists")
			s.expect("retries of the period", s.keyedWrites("within"), refused)
			s.expectStored("plain/within", "")
			for _, name := range []string{"before", "after"} {
				s.expect("retries from "+name, s.keyedWrites(name), accepted)
				s.expectStored("plain/"+name, "3")
				s.expectStored("user/"+name, "3")
			}
		})
	}
}
