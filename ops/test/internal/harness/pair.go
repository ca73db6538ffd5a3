package harness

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

// Pair is two coordinators over one set of storage nodes.
type Pair struct {
	T            *testing.T
	Coordinators []*Process
	Storage      []*Process
	Restart      []func() // of each coordinator
}

// StartPair starts two coordinators by calling start, and three storage nodes.
func StartPair(t *testing.T, start func(i int, listen string) *Process) *Pair {
	t.Helper()
	p := &Pair{T: t}
	for i := range 2 {
		p.Coordinators = append(p.Coordinators, start(i, "127.0.0.1:0"))
		p.Restart = append(p.Restart, func() { p.Coordinators[i] = start(i, p.Coordinators[i].GRPC) })
	}
	for i := range 3 {
		p.Storage = append(p.Storage, StartStorage(t, fmt.Sprintf("storage-%d", i+1), t.TempDir(), "-join", p.Coordinators[0].GRPC, "-sync=false"))
	}
	p.Prepare()
	return p
}

// Prepare creates the tenant and waits until each coordinator reaches all storage nodes.
func (p *Pair) Prepare() {
	p.T.Helper()
	first := p.Coordinators[0].Dial()
	Eventually(p.T, StartTimeout, func() error {
		_, err := first.CreateTenant(p.T.Context(), &pb.CreateTenantRequest{TenantId: "default"})
		if status.Code(err) == codes.AlreadyExists {
			err = nil
		}
		return err
	})
	for _, c := range p.Coordinators {
		client := c.Dial()
		Eventually(p.T, StartTimeout, func() error { return Write(p.T, client, "warm", "up", "all") })
	}
}

// Converged asks each storage node itself what it holds for the keys.
func (p *Pair) Converged(keys ...string) error {
	first := make([]coord.Head, len(keys))
	for i, s := range p.Storage {
		client, err := storage.Dial(storage.Options{Address: s.GRPC})
		if err != nil {
			return err
		}
		defer client.Close()
		for deadline := time.Now().Add(2 * time.Second); client.Unavailable() != nil; Pause(context.Background(), 5*time.Millisecond) {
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
