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
		var r request
		if input.Decode(&r) != nil {
			return
		}
		send := func(a reply) {
			mu.Lock()
			defer mu.Unlock()
			a.ID = r.ID
			output.Encode(a)
		}
		go func() {
			result, err := d.run(context.Background(), r, send)
			if err != nil {
				result = reply{Error: err.Error()}
			}
			if e, ok := errors.AsType[*client.Error](err); ok {
				result.Reason, result.Outcome = e.Reason, string(e.Outcome)
			}
			send(result)
		}()
	}
}

// run executes a request, and returns its last reply.
func (d *goDriver) run(ctx context.Context, r request, send func(reply)) (reply, error) {
	duration := time.Duration(r.Millis) * time.Millisecond
	stored, _ := d.clients.Load(r.Tenant)
	db, _ := stored.(*client.Client)
	switch r.Op {
	case "connect":
		db, err := client.Dial(strings.Join(r.Addresses, ","), client.Options{
			Tenant: r.Tenant, CA: r.CA, TokenFile: r.TokenFile, Timeout: duration, IdempotentWrites: true,
		})
		d.clients.Store(r.Tenant, db)
		return reply{}, err
	case "close":
		return reply{}, db.Close()
	case "increment":
		n, err := db.Increment(ctx, client.IncrementRequest{Key: r.Key, Delta: 1})
		return reply{Value: fmt.Sprint(n)}, err
	case "create":
		_, err := db.Create(ctx, r.Key, []byte(r.Value))
		return reply{}, err
	case "keys":
		var names []string
		for e, err := range db.List(ctx, client.ListRequest{After: r.Key, Delimiter: r.Value}) {
			if err != nil {
				return reply{}, err
			}
			names = append(names, e.Key)
		}
		return reply{Value: strings.Join(names, " ")}, nil
	case "stat":
		e, err := db.Stat(ctx, r.Key)
		return reply{Value: fmt.Sprint(e.Size)}, err
	case "list":
		var keys []string
		for e, err := range db.List(ctx, client.ListRequest{Prefix: r.Key, Atomic: true}) {
			if err != nil {
				return reply{}, err
			}
			keys = append(keys, e.Key)
		}
		return reply{Value: strings.Join(keys, " ")}, nil
	case "commit":
		keys, remove := client.Range{Prefix: r.Key}, []client.Step{{Kind: client.StepDelete, Key: r.Key}}
		_, err := db.Commit(ctx, map[string]client.TransactRequest{
			"if empty": {Compare: []client.Comparison{client.IfEmpty(keys)}, Then: remove},
			"if lease": {Compare: []client.Comparison{client.IfLease(r.Key, 1)}, Then: remove},
			"clear":    {Then: []client.Step{{Kind: client.StepDeleteRange, Range: keys}}},
		}[r.Value])
		return reply{}, err
	case "watch":
		for update, err := range db.Watch(ctx, client.WatchRequest{Prefix: r.Key, Values: true}) {
			if err != nil {
				return reply{}, err
			}
			for _, change := range update.Changes {
				send(reply{Key: change.Key, Value: string(change.Value), Deleted: change.Deleted})
			}
		}
	case "lease":
		lease, err := db.Lease(ctx, client.LeaseRequest{Name: r.Key, TTL: duration})
		if err != nil {
			return reply{}, err
		}
		d.leases.Store(r.Tenant, lease)
		send(reply{Value: fmt.Sprint(lease.Token())})
		<-lease.Context().Done()
		return reply{}, nil
	case "held":
		lease, _ := d.leases.Load(r.Tenant)
		return reply{Held: lease.(*client.Lease).Err() == nil}, nil
	}
	return reply{}, fmt.Errorf("%s has no result", r.Op)
}
