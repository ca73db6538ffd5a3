package command

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// MultiKey reads and changes several keys atomically, as RENAME or a MULTI block does.
type MultiKey struct {
	Reads, Writes []string
	Bytes         int                                // Bytes is the size of the values that the client has sent.
	Run           func(keys *coord.Draft) resp.Reply // Run must be pure, like a Func.
}

// Keys returns all keys, possibly repeated.
func (m *MultiKey) Keys() []string { return slices.Concat(m.Writes, m.Reads) }

// Reply implements Op.
func (*MultiKey) Reply(o *entry.Operation) resp.Reply { return o.Response.(resp.Reply) }

// Transaction returns the transaction that calls m.Run.
func (m *MultiKey) Transaction() *Transaction {
	t := &Transaction{Bytes: m.Bytes}
	t.Reads, t.Writes = m.Reads, m.Writes
	t.Run = func(get func(string) (coord.State, bool), now time.Time) (map[string]coord.Mutation, any, error) {
		keys := coord.NewDraft(get, now, &t.Budget)
		reply := m.Run(keys)
		return keys.Changes(), reply, nil
	}
	return t
}

// Task returns the cheapest atomic task: a single key needs no transaction. A command that names one key
// more than twice still gets a transaction, because the work grows with each repetition.
func (m *MultiKey) Task() Task {
	all := m.Keys()
	switch {
	case len(all) == 0:
		return Replied(m.Run(coord.NewDraft(func(string) (coord.State, bool) { return coord.State{}, false }, time.Now(), nil)))
	case len(all) > 2 || all[0] != all[len(all)-1]:
		return OnKey(all[0], m)
	}
	return OnKey(all[0], m.SingleKey(len(m.Writes) == 0, func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		keys := coord.NewDraft(func(string) (coord.State, bool) { return *found, true }, now, nil)
		reply := m.Run(keys)
		return keys.Changes()[all[0]], reply
	}))
}

// SingleKey returns the operation for a MultiKey whose keys are all the same. The function run gets a value of
// any type, and chooses the type of the new value.
func (m *MultiKey) SingleKey(readOnly bool, run Func) Op {
	if readOnly {
		return &Read{Run: run, Other: anyType, Bytes: m.Bytes}
	}
	return &Update{Run: run, Other: anyType, Bytes: m.Bytes}
}

// Declare adds the keys and the bytes of a task to m.
func (m *MultiKey) Declare(t *Task) {
	for _, s := range t.Steps {
		switch op := s.Op.(type) {
		case *MultiKey:
			m.Reads, m.Writes, m.Bytes = append(m.Reads, op.Reads...), append(m.Writes, op.Writes...), m.Bytes+op.Bytes
		case *Read:
			m.Reads = append(m.Reads, s.Key)
		case KeyOp:
			r := op.Request()
			m.Writes, m.Bytes = append(m.Writes, s.Key), m.Bytes+len(r.Value)+r.OtherBytes
		}
	}
}

// RunOn runs the steps of a task within a MultiKey that has declared the task.
func (t *Task) RunOn(keys *coord.Draft) resp.Reply {
	if len(t.Steps) == 0 {
		return t.Reply
	}
	replies := make([]resp.Reply, len(t.Steps))
	for i, s := range t.Steps {
		switch op := s.Op.(type) {
		case *MultiKey:
			replies[i] = op.Run(keys)
		case KeyOp:
			var change coord.Mutation
			change, replies[i] = op.Apply(new(keys.Get(s.Key)), keys.Now)
			keys.Apply(s.Key, change)
		}
	}
	return t.Result(replies)
}
