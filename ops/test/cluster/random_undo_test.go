package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/coord/guard"
	"github.com/pairdb/coordinator/ops/internal/backup/archive"
	"github.com/pairdb/coordinator/ops/internal/backup/objectstore"
	"github.com/pairdb/coordinator/ops/internal/backup/take"
	"github.com/pairdb/coordinator/ops/internal/backup/undo"
	"github.com/pairdb/coordinator/ops/internal/progress"
	"github.com/pairdb/coordinator/ops/internal/remote"
	"github.com/pairdb/coordinator/ops/test/cluster"
	"github.com/pairdb/coordinator/ops/test/support/frontend"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
)

const (
	undoTenant   = "undone"
	undoAccounts = 6
	undoBalance  = 100
)

// undoWorkload has clients that transfer amounts between accounts, while an operator undoes their earlier transfers.
// Whenever a client can read the accounts, their sum is the same.
type undoWorkload struct {
	progress.Silent
	c        *cluster.Cluster
	accounts []string
	store    objectstore.Store
	// resting keeps the clients from the second backup until the undo writes. Otherwise every undo would conflict.
	resting atomic.Bool

	// These fields belong to the operator.
	pending *undo.Options // pending is the undo that may have left the tenant closed.
	large   bool          // large makes the undo seem too large for a transaction, which is cheaper than many keys.
	repeats bool          // repeats is set once a run of the pending undo has failed.
	// mayStayClosed is set once closing has failed, because a node may have the record, and bring it back at any later
	// time. It is also set if conflicts have stopped the repetition of an undo, which then leaves that to its operator.
	mayStayClosed bool
}

func undosBesideClients(c *cluster.Cluster) (check func()) {
	dir, err := os.MkdirTemp("", "undo")
	c.Must(err)
	context.AfterFunc(c.Context(), func() { _ = os.RemoveAll(dir) }) // The system cleans up what remains.
	w := &undoWorkload{c: c}
	w.store, err = objectstore.Open(c.Context(), dir+"/", time.Minute)
	c.Must(err)

	balances := cluster.Values{}
	for i := range undoAccounts {
		w.accounts = append(w.accounts, fmt.Sprint("account", i))
		balances[w.accounts[i]] = strconv.Itoa(undoBalance)
	}
	_, err = c.Engine().Tenants.CreateTenant(c.Context(), coord.TenantSpec{ID: undoTenant, ReplicationFactor: 3})
	c.Must(err)
	opening := cluster.Transaction(nil, w.accounts, func(cluster.Values) cluster.Values { return balances })
	c.Eventually("the accounts exist", func() error { return w.send(opening) })

	c.Client(500*time.Millisecond, w.work)
	c.Client(time.Second, w.operate)
	return func() {
		if w.pending != nil {
			c.Eventually("the undo is finished", w.undo)
		}
		if w.mayStayClosed {
			c.Eventually("the operator opens the tenant", w.open)
		}
		c.Eventually("the tenant is open", w.audit)
	}
}

func (w *undoWorkload) open() error {
	open := coord.SettingsChange{StateChange: coord.StateChange{Closed: new(false)}}
	_, err := w.c.Engine().Tenants.SetTenant(w.c.Context(), undoTenant, open)
	return err
}

func (w *undoWorkload) anyCoordinator() *cluster.Coordinator {
	return w.c.Coordinators[w.c.Rand.IntN(len(w.c.Coordinators))]
}

// transact runs a client's transaction, and returns what it has found.
func (w *undoWorkload) transact(req coord.TransactionRequest) (found cluster.Values, _ error) {
	req.Tenant = undoTenant
	ctx, cancel := context.WithTimeout(w.c.Context(), time.Second)
	defer cancel()
	err := w.anyCoordinator().Call(ctx, func(ctx context.Context, e *engine.Coordinator) error {
		result, err := e.Transactions.Transact(guard.With(ctx, guard.Open{}), coord.Free{}, req)
		found, _ = result.Response.(cluster.Values)
		return err
	})
	return found, err
}

func (w *undoWorkload) send(req coord.TransactionRequest) error {
	_, err := w.transact(req)
	return err
}

// work makes a transfer and an audit. Either may fail among the faults, or while the tenant is closed.
func (w *undoWorkload) work() {
	if !w.resting.Load() {
		pair := w.c.Rand.Perm(undoAccounts)
		amount := 1 + w.c.Rand.IntN(2) // Balances often return to an earlier value.
		_ = w.send(cluster.Transfer(w.accounts[pair[0]], w.accounts[pair[1]], amount))
	}
	_ = w.audit()
}

// audit checks the sum of the accounts, or fails if it cannot read them.
func (w *undoWorkload) audit() error {
	found, err := w.transact(cluster.Transaction(w.accounts, nil, func(cluster.Values) cluster.Values { return nil }))
	if err != nil {
		return err
	}
	sum := 0
	for _, text := range found {
		balance, _ := strconv.Atoi(text) // Anything but a number spoils the sum.
		sum += balance
	}
	if sum != undoAccounts*undoBalance {
		w.c.Errorf("beside an undo, the accounts have %d, want %d: %v", sum, undoAccounts*undoBalance, found)
	}
	return nil
}

// operate makes two backups and undoes what lies between them, or continues an interrupted undo.
func (w *undoWorkload) operate() {
	defer w.resting.Store(false)
	if w.pending == nil {
		opts := undo.Options{Tenant: undoTenant}
		first := w.backUp(&opts.From)
		w.work()
		w.work()
		w.resting.Store(true)
		if first != nil || w.backUp(&opts.To) != nil || !opts.From.Before(opts.To) {
			return
		}
		w.pending = &opts
		w.large = w.c.Rand.IntN(3) == 0
	}
	w.c.Logf("undo, large %t: %v", w.large, w.undo())
}

func (w *undoWorkload) backUp(moment *time.Time) error {
	return w.connected(func(ctx context.Context, conn *remote.Conn) error {
		series := take.Series{Conn: conn, Store: w.store, Tenant: undoTenant, Reporter: progress.Silent{}}
		m, _, err := series.Take(ctx, take.Plan{Level: archive.Daily, Began: time.Now()})
		if err == nil {
			*moment = m.Time
		}
		return err
	})
}

func (w *undoWorkload) undo() error {
	err := w.connected(func(ctx context.Context, conn *remote.Conn) error {
		if w.large {
			conn.CoordinatorServiceClient = keyByKey{conn.CoordinatorServiceClient, w}
		}
		report, err := undo.Run(ctx, conn, []string{w.store.Path("")}, *w.pending, w)
		if err == nil && w.repeats && !report.Tenants[0].Applied {
			w.mayStayClosed = true
		}
		return err
	})
	w.repeats = err != nil && w.large
	if !w.repeats {
		w.pending = nil
	}
	return err
}

// Show implements progress.Reporter. In half of the undos, a client gets in between the check and the writes.
func (w *undoWorkload) Show(status fmt.Stringer) func() {
	if strings.HasPrefix(status.String(), "undoing") && w.c.Rand.IntN(2) == 0 {
		w.resting.Store(false)
		w.work()
	}
	return w.Silent.Show(status)
}

// connected runs a command against a random coordinator.
func (w *undoWorkload) connected(command func(context.Context, *remote.Conn) error) error {
	ctx, cancel := context.WithTimeout(w.c.Context(), 30*time.Second)
	defer cancel()
	return w.anyCoordinator().Call(ctx, func(ctx context.Context, e *engine.Coordinator) error {
		server := frontend.New(e, entry.Options{}).Serve()
		endpoint := remote.Endpoint{Addr: "passthrough:///undo", Timeout: 20 * time.Second, Attempts: 2}
		endpoint.DialOptions = server.DialOptions()
		conn, err := endpoint.Dial()
		if err == nil {
			err = errors.Join(command(ctx, conn), conn.Close())
		}
		return errors.Join(err, server.Stop(context.Background()))
	})
}

// keyByKey is a coordinator for which no undo fits into a transaction. A client tries to work after the first key.
type keyByKey struct {
	pb.CoordinatorServiceClient
	workload *undoWorkload
}

func (k keyByKey) SetTenant(
	ctx context.Context, req *pb.SetTenantRequest, _ ...grpc.CallOption,
) (*pb.SetTenantResponse, error) {
	response, err := k.CoordinatorServiceClient.SetTenant(ctx, req)
	if err != nil && req.GetClosed() {
		k.workload.mayStayClosed = true
	}
	return response, err
}

func (k keyByKey) UndoChanges(
	ctx context.Context, req *pb.UndoChangesRequest, _ ...grpc.CallOption,
) (*pb.UndoChangesResponse, error) {
	if req.Transaction != nil {
		return &pb.UndoChangesResponse{TooLarge: true}, nil
	}
	if !req.Plan {
		first := &pb.UndoChangesRequest{TenantId: req.TenantId, Keyspace: req.Keyspace, Changes: req.Changes[:1]}
		if _, err := k.CoordinatorServiceClient.UndoChanges(ctx, first); err != nil {
			return nil, err
		}
		k.workload.work()
	}
	return k.CoordinatorServiceClient.UndoChanges(ctx, req)
}
