//go:build !race

// The race detector allocates, too.

package storage

import (
	"testing"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/internal/storagepb"
	"github.com/pairdb/coordinator/rpc/internal/stream"
)

// The allocation budget of the way between coordinator and storage node, per
// operation, without the replica: only what outlives the message. A coordinator
// allocates the clock of the version that a node holds, and the value of a read. A
// node allocates the key, and the clock and value of an apply.
var storageBudget = map[coord.CallKind]struct{ link, node float64 }{
	coord.CallHead:  {link: 1, node: 1},
	coord.CallRead:  {link: 2, node: 1},
	coord.CallApply: {link: 1, node: 3},
}

func TestStorageAllocationBudget(t *testing.T) {
	const size = 64
	for kind, budget := range storageBudget {
		calls := budgetCalls(kind, size)

		l := testLink()
		m := new(batch)
		held := version(2, make([]byte, 100))
		answers := new(replies)
		received := storagepb.ExchangeResponseFromVTPool()
		shared := new(stream.Strings)
		var out, in []byte
		var found []*coord.Call
		tasks := make([]*task, size)
		for i := range tasks {
			tasks[i] = &task{call: coord.Call{Kind: kind, Held: held}}
		}
		perOperation := testing.AllocsPerRun(1000, func() {
			for _, c := range calls {
				l.do(c)
			}
			if !l.gather(m) || m.len() != size {
				t.Fatal("not all calls were gathered")
			}
			out = marshalled(&m.message, out)
			for i, op := range m.message.Operations {
				tasks[i].id = op.Id
			}
			m.clear()
			answers.fill(tasks)
			in = marshalled(&answers.message, in)
			if err := received.UnmarshalVTUnsafe(in); err != nil {
				t.Fatal(err)
			}
			found = l.takeCalls(received.Replies, found[:0])
			for i, call := range found {
				l.finish(call, received.Replies[i], shared)
			}
			received.ResetVT()
		}) / size
		if perOperation > budget.link+0.1 {
			t.Errorf("%v: %.2f allocations in the coordinator, the budget is %.0f", kind, perOperation, budget.link)
		}

		server, err := NewServer(ServerOptions{Replica: &steady{held: held}})
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range calls {
			m.add(1, c, time.Minute, false)
		}
		repeating := &repeated{raw: marshalled(&m.message, nil)}
		const messages = 1000
		perOperation = testing.AllocsPerRun(3, func() {
			repeating.left = messages
			if err := newExchange(server, repeating).run(); err != nil {
				t.Fatal(err)
			}
		}) / (size * messages)
		// What an exchange costs is spread over its operations.
		if perOperation > budget.node+0.2 {
			t.Errorf("%v: %.2f allocations in the storage node, the budget is %.0f", kind, perOperation, budget.node)
		}
		server.Stop(t.Context())
	}
}
