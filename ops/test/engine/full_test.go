package engine_test

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/cluster"
)

// fill leaves every node a share of its reserve.
func (w *world) fill(share float64) {
	time.Sleep(moment)
	for _, n := range w.Nodes() {
		n.SetFree(share)
	}
	time.Sleep(1100 * time.Millisecond) // A node measures its disk every second.
}

// strand fills all disks, and leaves the value "new" of each key on one replica only.
func (w *world) strand(keys ...string) {
	w.fill(0.5)
	for _, key := range keys {
		x, err := w.a.Engine().KV.Explain(w.Context(), cluster.Tenant, key, coord.All)
		w.Must(err)
		n := w.Node(x.Replicas[0].Node.ID)
		n.SetFree(2)
		w.expectFull("the write to one replica", w.a.write(key, "new", 0))
		w.fill(0.5)
	}
}

// holders counts the nodes that hold a value of the key.
func (w *world) holders(key string) (count int) {
	for _, n := range w.Nodes() {
		if head := n.Head(key); head.Live(time.Now()) {
			count++
		}
	}
	return count
}

func (w *world) expectFull(what string, err error) {
	expect(w, fmt.Sprintf("%s meets a full disk (%v)", what, err),
		strings.Contains(fmt.Sprint(err), coord.ErrDiskFull.Error()), true)
}

func setting(key string, m coord.Mutation) coord.UpdateRequest {
	return coord.UpdateRequest{
		Tenant:     cluster.Tenant,
		Key:        key,
		NeedsValue: true,
		Update:     func(coord.State, time.Time) (coord.Mutation, any) { return m, nil },
	}
}

func list(members string) coord.Mutation {
	return coord.Mutation{Kind: coord.MutationSet, Type: coord.TypeList, Value: []byte(members)}
}

var fullDiskScenarios = []scenario{
	{"full disks let a read, a listing, a watch and a backup finish a write", nil, func(w *world) {
		w.strand("read", "listed", "watched", "saved")
		for _, key := range []string{"read", "listed", "watched", "saved"} {
			expect(w, "holders of "+key, w.holders(key), 1)
		}
		w.expectValues(values{"read": "new"})
		_, err := w.b.Engine().Keys(w.Context(), coord.Free{}, coord.KeysRequest{
			Tenant: cluster.Tenant, Prefix: "listed", Limit: 100, Values: true,
		})
		w.Must(err)
		_, err = cluster.TakeBackup(w.Context(), w.b.Engine(), nil)
		w.Must(err)
		_, token := w.b.watch(nil, 4*moment)
		expect(w, "the watch has listed all keys", len(token) > 0, true)
	}},
	{"full disks let a watch finish a write that its first read misses", nil, func(w *world) {
		_, token := w.b.watch(nil, 4*moment)
		x, err := w.b.Engine().KV.Explain(w.Context(), cluster.Tenant, "k", coord.All)
		w.Must(err)
		w.fill(0.5)
		w.Node(x.Replicas[2].Node.ID).SetFree(2)
		w.expectFull("the write", w.a.write("k", "new", 0))
		w.fill(0.5)
		sent, _ := w.b.watch(token, 3*time.Second)
		expect(w, fmt.Sprintf("%v has the write", sent), slices.Contains(sent, "k=new"), true)
	}},
	{"full disks let a preempted read propose what it has found", nil, func(w *world) {
		w.strand("k")
		w.expectFull("the update", w.a.update(appending("k"))) // The update leaves promises behind.
		w.expectValues(values{"k": "new"})
	}},
	{"full disks let a read apply a commit", nil, func(w *world) {
		w.dieAfterCommit(writing(values{"x": "longer", "created": "new"}))
		w.fill(0.3)
		w.expectValues(values{"x": "longer", "created": "new"})
	}},
	{"full disks let a read abort a transaction", nil, func(w *world) {
		w.dieBeforeCommit(transfer())
		w.fill(0.3)
		w.expectValues(values{"x": "10", "y": "10"})
	}},
	{"full disks take deletions", nil, func(w *world) {
		w.a.put("z", "10")
		w.a.put("c", "10")
		w.Must(w.a.update(setting("list", list("abc"))))
		w.fill(0.5)
		w.a.mustTransact(writing(values{"x": "", "absent": ""}))
		w.b.mustTransact(keyed(writing(values{"y": "", "z": ""}), "once"))
		w.Must(w.a.update(setting("c", coord.Mutation{Kind: coord.MutationDelete})))
		w.Must(w.a.update(setting("list", list("ab"))))
		w.a.mustTransact(coord.TransactionRequest{Tenant: cluster.Tenant, Writes: []string{"list"},
			Run: func(coord.ReadView) (map[string]coord.Mutation, any, error) {
				return map[string]coord.Mutation{"list": list("a")}, nil, nil
			}})
		w.expectValues(values{"x": "", "y": "", "z": "", "c": "", "list": "a"})
	}},
	{withStamps + "disks with little of their reserve take a request that only deletes", nil, func(w *world) {
		w.a.put("z", "10")
		w.fill(0.2)
		deletion := keyed(writing(values{"x": "", "y": ""}), "once")
		_, err := w.a.transact(deletion)
		w.expectFull("a transaction that may store data", err)

		deletion.OnlyDeletes = true
		w.a.mustTransact(deletion)
		conditional := stampedAppend("z")
		conditional.Update = func(coord.State, time.Time) (coord.Mutation, any) {
			return coord.Mutation{Kind: coord.MutationDelete}, ""
		}
		conditional.OnlyDeletes = true
		w.Must(w.a.update(conditional))
		w.expectValues(values{"x": "", "y": "", "z": ""})
	}},
	{"full disks reject new data", nil, func(w *world) {
		w.a.put("long", strings.Repeat("v", 2*coord.ShortValueBytes))
		w.Must(w.a.update(setting("list", list("abc"))))
		w.fill(0.9)
		w.expectFull("a write", w.a.write("x", "1", 0))
		w.expectFull("an update", w.a.update(appending("x")))
		w.expectFull("a new member", w.a.update(setting("list", list("abcd"))))
		for what, req := range map[string]coord.TransactionRequest{
			"a transfer":              transfer(),
			"a write with a deletion": writing(values{"long": "", "created": "new"}),
			"a long receipt": keyed(cluster.Transaction([]string{"long"}, []string{"x"},
				func(values) values { return values{"x": ""} }), "once"),
		} {
			_, err := w.a.transact(req)
			w.expectFull(what, err)
		}
		w.expectValues(values{"x": "10", "y": "10", "created": "", "list": "abc"})
	}},
	{"a write cannot share the reserve with a deletion of members", nil, func(w *world) {
		w.Must(w.a.update(setting("list", list("abc"))))
		w.fill(0.9)
		var results []func() error
		for _, members := range []string{"ab", "abcdefg", "abcdef"} { // The last two updates share one round.
			results = append(results, start(w, func() error { return w.a.update(setting("list", list(members))) }))
			time.Sleep(time.Microsecond)
		}
		w.Must(results[0]())
		w.expectFull("the round with the write", results[1]())
	}},
	{"repairs leave the reserve alone", nil, func(w *world) {
		w.strand("k")
		time.Sleep(2 * cluster.RepairInterval)
		expect(w, "holders", w.holders("k"), 1)
	}},
	{"reads leave the reserve of a single full node alone", nil, func(w *world) {
		w.fill(0.9)
		full := w.Nodes()[0]
		for _, n := range w.Nodes()[1:] {
			n.SetFree(2)
		}
		for key := range numbered(20, "") {
			w.a.put(key, "new")
			w.expectValues(values{key: "new"})
			time.Sleep(moment)
			expect(w, "timestamp of "+key+" on the full node", full.Head(key).Timestamp, 0)
		}
	}},
}
