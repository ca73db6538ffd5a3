//go:build ci || soak

package scenarios

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/drivers"
	"github.com/pairdb/coordinator/rpc/client"
)

// goDriverArgument makes the test program the driver of the Go client.
const goDriverArgument = "drive"

type goDriver struct {
	clients, leases sync.Map // The key is the tenant.
}

func driveGoClient() {
	var d goDriver
	var mu sync.Mutex
	for input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout); ; {
		var r drivers.Request
		if input.Decode(&r) != nil {
			return
		}
		send := func(a drivers.Reply) {
			mu.Lock()
			defer mu.Unlock()
			a.ID = r.ID
			output.Encode(a)
		}
		go func() {
			result, err := d.run(context.Background(), r, send)
			if err != nil {
				result = drivers.Reply{Error: err.Error()}
			}
			if e, ok := errors.AsType[*client.Error](err); ok {
				result.Reason = e.Reason
				result.Outcome = string(e.Outcome)
			}
			send(result)
		}()
	}
}

// run executes a request, and returns its last reply.
func (d *goDriver) run(ctx context.Context, r drivers.Request, send func(drivers.Reply)) (drivers.Reply, error) {
	duration := time.Duration(r.Millis) * time.Millisecond
	stored, _ := d.clients.Load(r.Tenant)
	db, _ := stored.(*client.Client)
	switch r.Op {
	case "connect":
		token := func(context.Context) (string, error) {
			text, err := os.ReadFile(r.TokenFile)
			return string(text), err
		}
		db, err := client.Dial(strings.Join(r.Addresses, ","), client.Options{
			Tenant: r.Tenant, CA: r.CA, TokenFunc: token, Timeout: duration, IdempotentWrites: true,
		})
		d.clients.Store(r.Tenant, db)
		return drivers.Reply{}, err
	case "close":
		return drivers.Reply{}, db.Close()
	case "increment":
		n, err := db.Increment(ctx, client.IncrementRequest{Key: r.Key, Delta: 1, IdempotencyKey: r.IdempotencyKey})
		return drivers.Reply{Value: fmt.Sprint(n)}, err
	case "create":
		_, err := db.Create(ctx, r.Key, []byte(r.Value))
		return drivers.Reply{}, err
	case "patch":
		_, err := db.Patch(ctx, client.PatchRequest{Key: r.Key, Add: map[string]any{"visits": 1}})
		return drivers.Reply{}, err
	case "keys":
		var names []string
		for e, err := range db.List(ctx, client.ListRequest{After: r.Key, Delimiter: r.Value}) {
			if err != nil {
				return drivers.Reply{}, err
			}
			names = append(names, e.Key)
		}
		return drivers.Reply{Value: strings.Join(names, " ")}, nil
	case "stat":
		e, err := db.Stat(ctx, r.Key)
		return drivers.Reply{Value: fmt.Sprint(e.Size)}, err
	case "list":
		var keys []string
		for e, err := range db.List(ctx, client.ListRequest{Prefix: r.Key, Atomic: true}) {
			if err != nil {
				return drivers.Reply{}, err
			}
			keys = append(keys, e.Key)
		}
		return drivers.Reply{Value: strings.Join(keys, " ")}, nil
	case "commit":
		keys := client.Range{Prefix: r.Key}
		remove := []client.Step{{Kind: client.StepDelete, Key: r.Key}}
		_, err := db.Commit(ctx, map[string]client.TransactRequest{
			"if empty": {Compare: []client.Comparison{client.IfEmpty(keys)}, Then: remove},
			"if lease": {Compare: []client.Comparison{client.IfLease(r.Key, 1)}, Then: remove},
			"clear":    {Then: []client.Step{{Kind: client.StepDeleteRange, Range: keys}}},
		}[r.Value])
		return drivers.Reply{}, err
	case "named":
		return drivers.Reply{}, namedCall(ctx, db, r)
	case "edge":
		result, err := edgeCall(ctx, db, r.Value, r.Key)
		return drivers.Reply{Value: result}, err
	case "watch":
		for update, err := range db.Watch(ctx, client.WatchRequest{Prefix: r.Key, Values: true, Relist: true}) {
			if err != nil {
				return drivers.Reply{}, err
			}
			for _, change := range update.Changes {
				send(drivers.Reply{Key: change.Key, Value: string(change.Value), Deleted: change.Deleted})
			}
		}
	case "lease":
		lease, err := db.Lease(ctx, client.LeaseRequest{Name: r.Key, TTL: duration, Wait: true})
		if err != nil {
			return drivers.Reply{}, err
		}
		d.leases.Store(r.Tenant, lease)
		send(drivers.Reply{Value: fmt.Sprint(lease.Token())})
		<-lease.Context().Done()
		return drivers.Reply{}, nil
	case "held":
		lease, _ := d.leases.Load(r.Tenant)
		return drivers.Reply{Held: lease.(*client.Lease).Err() == nil}, nil
	}
	return drivers.Reply{}, fmt.Errorf("%s has no result", r.Op)
}

// namedCall makes the call that r.Value names, with the same arguments as in the other drivers.
func namedCall(ctx context.Context, db *client.Client, r drivers.Request) (err error) {
	write := client.WriteRequest{Key: r.Key, IdempotencyKey: r.IdempotencyKey, IfAbsent: r.IfAbsent}
	if r.IfVersion != "" {
		write.IfVersion = r.IfVersion
	}
	least := new(int64(0))
	most := new(int64(9))
	switch r.Value {
	case "put":
		write.Value = []byte("1")
		write.TTL = time.Hour
		_, err = db.Write(ctx, write)
	case "delete":
		write.Delete = true
		_, err = db.Write(ctx, write)
	case "increment":
		_, err = db.Increment(ctx, client.IncrementRequest{Key: r.Key, Delta: 1, IdempotencyKey: r.IdempotencyKey})
	case "bounded increment":
		_, err = db.Increment(ctx, client.IncrementRequest{
			Key: r.Key, Delta: -2, Initial: 3, Min: least, Max: most, TTL: time.Hour, IdempotencyKey: r.IdempotencyKey,
		})
	case "transaction":
		keys := client.Range{Prefix: r.Key + "/", Limit: 5}
		_, err = db.Commit(ctx, client.TransactRequest{
			Compare: []client.Comparison{client.IfValue(r.Key, []byte("5")), client.IfEmpty(keys)},
			Then: []client.Step{
				{Kind: client.StepIncrement, Key: r.Key, Delta: -2, Initial: 3, Min: least, Max: most, TTL: time.Hour},
				{Kind: client.StepWrite, Key: r.Key + "/a", TTL: time.Hour},
				{Kind: client.StepReadRange, Range: keys, Values: true},
			},
			Otherwise: []client.Step{{Kind: client.StepDelete, Key: r.Key}}, IdempotencyKey: r.IdempotencyKey,
		})
	default:
		err = fmt.Errorf("no call is named %q", r.Value)
	}
	return err
}
