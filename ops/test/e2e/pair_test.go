package e2e

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/storage"
)

// pair is two coordinators over one set of storage nodes.
type pair struct {
	t            *testing.T
	coordinators []*process
	storage      []*process
	restart      []func() // of each coordinator
}

func startPair(t *testing.T, start func(i int, listen string) *process) *pair {
	t.Helper()
	p := &pair{t: t}
	for i := range 2 {
		p.coordinators = append(p.coordinators, start(i, "127.0.0.1:0"))
		p.restart = append(p.restart, func() { p.coordinators[i] = start(i, p.coordinators[i].grpc) })
	}
	for i := range 3 {
		p.storage = append(p.storage, startStorage(t, fmt.Sprintf("storage-%d", i+1), t.TempDir(), "-join", p.coordinators[0].grpc, "-sync=false"))
	}
	p.prepare()
	return p
}

// prepare creates the tenant and waits until each coordinator reaches all storage nodes.
func (p *pair) prepare() {
	p.t.Helper()
	first := p.coordinators[0].dial()
	eventually(p.t, startTimeout, func() error {
		_, err := first.CreateTenant(p.t.Context(), &pb.CreateTenantRequest{TenantId: "default"})
		if status.Code(err) == codes.AlreadyExists {
			err = nil
		}
		return err
	})
	for _, c := range p.coordinators {
		client := c.dial()
		eventually(p.t, startTimeout, func() error { return write(p.t, client, "warm", "up", "all") })
	}
}

// converged asks each storage node itself what it holds for the keys.
func (p *pair) converged(keys ...string) error {
	first := make([]coord.Head, len(keys))
	for i, s := range p.storage {
		client, err := storage.Dial(storage.Options{Address: s.grpc})
		if err != nil {
			return err
		}
		defer client.Close()
		for deadline := time.Now().Add(2 * time.Second); client.Unavailable() != nil; pause(context.Background(), 5*time.Millisecond) {
			if time.Now().After(deadline) {
				return client.Unavailable()
			}
		}
		for k, key := range keys {
			done := make(answer, 1)
			client.Do(&coord.Call{Kind: coord.CallHead, Keyspace: "default", Key: key, Token: ring.KeyToken("default", key),
				Deadline: time.Now().Add(time.Second), Caller: done})
			call := <-done
			if call.Err != nil {
				return call.Err
			}
			if i == 0 {
				first[k] = call.Held.Head
			} else if call.Held.Compare(&first[k]) != 0 {
				return fmt.Errorf("%s: storage-1 holds %v, storage-%d holds %v", key, &first[k], i+1, &call.Held.Head)
			}
		}
	}
	return nil
}

type answer chan *coord.Call

func (a answer) Done(c *coord.Call) { a <- c }
