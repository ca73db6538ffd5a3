package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/engine"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/patch"
)

const (
	patchedPrefix = "patched/"
	patchedKey    = patchedPrefix + "document"
)

// Patches has clients that patch one document through random coordinators, and retry under idempotency keys. A patch
// adds 1 to a count, and appends its own id. So the final document shows how often each has applied, and which sum it
// must have returned. In the end, an index must find the document by its count. Patches needs a quorum to start.
func Patches(clients int) Workload {
	return func(c *Cluster) func() {
		w := &patchWorkload{cluster: c, rand: rand.New(&lockedSource{source: rand.NewPCG(c.config.Seed, 20)})}
		c.Put(patchedKey, "{}")
		for range clients {
			c.Client(1500*time.Millisecond, w.sendPatch)
		}
		return w.check
	}
}

// patchWorkload is the state of Patches.
type patchWorkload struct {
	cluster *Cluster
	rand    *rand.Rand

	mu      sync.Mutex
	patches []increment
}

// patchTransaction returns a transaction with the product's step for a patch. It responds with the new count.
func patchTransaction(id string) (coord.TransactionRequest, error) {
	text := fmt.Sprintf(`{"add": {"count": 1}, "append": {"ids": %q}}`, id)
	step, err := entry.PatchStep(patchedKey, text, coord.NewestTermFormat, nil)
	return coord.TransactionRequest{
		Tenant: Tenant, Writes: []string{patchedKey}, IdempotencyKey: id,
		Run: func(view coord.ReadView) (map[string]coord.Mutation, any, error) {
			keys := coord.NewDraft(view, nil)
			change, response := step(keys.Get(patchedKey), view.Now)
			sums, applied := response.(patch.Sums)
			if !applied {
				return nil, fmt.Sprint(response), nil // The check reports a response that is no count.
			}
			keys.Apply(patchedKey, change)
			return keys.Changes(), sums["count"], nil
		},
		Encode: func(response any) []byte { return []byte(response.(string)) },
		Decode: func(b []byte) (any, error) { return string(b), nil },
	}, err
}

func (w *patchWorkload) sendPatch() {
	c := w.cluster
	id := c.uniqueID()
	req, err := patchTransaction(id)
	if err != nil {
		c.Errorf("patch %s: %v", id, err)
		return
	}
	req.Stamp = c.stamp(id)

	sum := ""
	first := w.rand.IntN(len(c.Coordinators))
	a := c.sendFrom(first, requestTimeout, true, func(ctx context.Context, e *engine.Coordinator) error {
		// Faults and an unfinished upgrade prevent the index. The next patch then tries again.
		_ = createCountIndex(ctx, e)
		result, err := e.Transactions.Transact(ctx, coord.Free{}, req)
		if err != nil {
			return err
		}
		if sum != "" && result.Response != sum {
			c.Errorf("patch %s got the sum %s, and its retry %s", id, sum, result.Response)
		}
		sum = result.Response.(string)
		return nil
	})

	count, err := strconv.Atoi(sum)
	if err != nil && a.outcome == succeeded {
		c.Errorf("patch %s got the response %q, want a count", id, sum)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.patches = append(w.patches, increment{a, id, strconv.Itoa(count - 1)})
}

func createCountIndex(ctx context.Context, e *engine.Coordinator) error {
	return createIndex(ctx, e, coord.Index{Tenants: coord.AllTenants, Prefix: patchedPrefix, Fields: []string{"count"}})
}

func (w *patchWorkload) check() {
	c := w.cluster
	var final struct {
		Count int      `json:"count"`
		IDs   []string `json:"ids"`
	}
	text := c.Get(patchedKey)
	c.Must(json.Unmarshal([]byte(text), &final))
	if final.Count != len(final.IDs) {
		c.Errorf("the patched document %s has %d ids", text, len(final.IDs))
	}
	if err := checkCounter(w.patches, final.IDs); err != nil {
		c.Errorf("the patched document %s: %v:%s", text, err, lines(w.patches))
	}
	if final.Count == 0 {
		return // The document has no count.
	}

	c.Eventually("the index of the count exists", func() error { return createCountIndex(c.ctx, c.Engine()) })
	for operator, want := range map[string]int{"=": 1, "<": 0} {
		where := fmt.Sprintf(`[["count", %q, %d]]`, operator, final.Count)
		var found coord.QueryPage
		c.Eventually("a query for the patched document", func() (err error) {
			found, err = c.Query(coord.QueryRequest{Tenant: Tenant, Prefix: patchedPrefix, Where: where, Limit: 2})
			return err
		})
		if len(found.Keys) != want {
			c.Errorf("at rest, the query %s returns %q, but the document is %s", where, found.Keys, text)
		}
	}
}
