//go:build ci || soak

package e2e

import (
	"context"
	encoding "encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

var storageKills = flag.Int("storage.kills", 3, "how often TestKilledStorageNodesKeepWrites kills a storage node")

// counterKey is a key that one worker writes, with a number that only rises.
type counterKey struct {
	name      string
	attempted uint64 // the last number that was sent
	acked     uint64 // the last number that was acknowledged
}

// A storage node that is killed under load has every write that it acknowledged
// when it is back. The tenant has a single replica of each key, so no other
// node can make up for a lost write.
func TestKilledStorageNodesKeepWrites(t *testing.T) {
	t.Parallel()
	for _, sync := range []bool{true, false} {
		t.Run(fmt.Sprintf("sync=%t", sync), func(t *testing.T) { killStorageNodes(t, sync, *storageKills) })
	}
}

func killStorageNodes(t *testing.T, synced bool, kills int) {
	c := harness.StartCluster(t, "consistency {\n write_timeout = \"1s\"\n read_timeout = \"2s\"\n}", fmt.Sprintf("-sync=%t", synced))
	client := c.Dial()
	if _, err := client.CreateTenant(t.Context(), &pb.CreateTenantRequest{TenantId: "single", ReplicationFactor: 1}); err != nil {
		t.Fatal(err)
	}
	const workers, keysEach = 16, 64
	keys := make([][]counterKey, workers)
	for w := range keys {
		keys[w] = make([]counterKey, keysEach)
		for k := range keys[w] {
			keys[w][k].name = fmt.Sprintf("w%d-%d", w, k)
		}
	}
	var acked atomic.Int64
	load := func(stop <-chan struct{}) *sync.WaitGroup {
		running := new(sync.WaitGroup)
		for w := range keys {
			running.Go(func() {
				for i := 0; ; i++ {
					select {
					case <-stop:
						return
					default:
					}
					k := &keys[w][i%keysEach]
					k.attempted++
					if err := writeNumber(t.Context(), client, k.name, k.attempted); err == nil {
						k.acked = k.attempted
						acked.Add(1)
					}
				}
			})
		}
		return running
	}
	random := rand.New(rand.NewPCG(1, uint64(kills)))
	for n := range kills {
		stop := make(chan struct{})
		running := load(stop)
		before := acked.Load()
		harness.Eventually(t, harness.StartTimeout, func() error {
			if acked.Load()-before < int64(200+random.IntN(800)) {
				return errors.New("too few writes were acknowledged")
			}
			return nil
		})
		victim := random.IntN(len(c.Storage))
		c.Storage[victim].Kill()
		close(stop)
		running.Wait()
		c.Restart(victim, fmt.Sprintf("-sync=%t", synced))
		for w := range keys {
			for i := range keys[w] {
				k := &keys[w][i]
				if k.attempted == 0 {
					continue
				}
				var got uint64
				harness.Eventually(t, harness.StartTimeout, func() (err error) {
					got, err = readNumber(t.Context(), client, k.name)
					return err
				})
				if got < k.acked || got > k.attempted {
					t.Fatalf("after kill %d, of storage-%d: key %s holds %d, want %d to %d", n+1, victim+1, k.name, got, k.acked, k.attempted)
				}
			}
		}
	}
	t.Logf("%d kills, %d acknowledged writes, none lost", kills, acked.Load())
}

func writeNumber(ctx context.Context, client pb.CoordinatorServiceClient, key string, n uint64) error {
	_, err := client.WriteKeyValue(ctx, &pb.WriteKeyValueRequest{TenantId: "single", Key: key, Value: encoding.BigEndian.AppendUint64(nil, n)})
	return err
}

// readNumber is 0 for a key that does not exist.
func readNumber(ctx context.Context, client pb.CoordinatorServiceClient, key string) (uint64, error) {
	resp, err := client.ReadKeyValue(ctx, &pb.ReadKeyValueRequest{TenantId: "single", Key: key})
	switch {
	case harness.ReasonOf(err) == "KEY_NOT_FOUND":
		return 0, nil
	case err != nil:
		return 0, err
	case len(resp.Value) != 8:
		return 0, fmt.Errorf("value of %s has %d bytes, want 8", key, len(resp.Value))
	}
	return encoding.BigEndian.Uint64(resp.Value), nil
}
