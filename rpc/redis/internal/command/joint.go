package command

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/redis/internal/resp"
)

// Joint is what a command or a MULTI block does to several keys at one moment.
type Joint struct {
	Reads, Writes []string
	Bytes         int                                // of the values that the client has sent
	Run           func(keys *coord.Draft) resp.Reply // must be pure, like a Func
}

// Keys returns all keys, possibly repeated.
func (j *Joint) Keys() []string { return slices.Concat(j.Writes, j.Reads) }

// Transaction implements coord.TransactionFunc. The response is a resp.Reply.
func (j *Joint) Transaction(get func(string) (coord.State, bool), now time.Time) (map[string]coord.Mutation, any, error) {
	keys := coord.NewDraft(get, now)
	reply := j.Run(keys)
	return keys.Changes(), reply, nil
}

// Task returns the cheapest task that is atomic: with a single key, it needs no transaction. A command
// that names its key more than twice gets one all the same, because its work grows with each repeat.
func (j *Joint) Task() Task {
	all := j.Keys()
	switch {
	case len(all) == 0:
		return Replied(j.Run(coord.NewDraft(func(string) (coord.State, bool) { return coord.State{}, false }, time.Now())))
	case len(all) > 2 || all[0] != all[len(all)-1]:
		return OnKey(Step{Key: all[0], Joint: j})
	}
	return OnKey(j.Whole(all[0], len(j.Writes) == 0, func(found *coord.State, now time.Time) (coord.Mutation, resp.Reply) {
		keys := coord.NewDraft(func(string) (coord.State, bool) { return *found, true }, now)
		reply := j.Run(keys)
		return keys.Changes()[all[0]], reply
	}))
}

// Whole returns the step of a Joint with one key. Its function gets values of any type, and chooses the
// type of what it stores.
func (j *Joint) Whole(key string, readOnly bool, run Func) Step {
	return Step{Key: key, Bytes: j.Bytes, ReadOnly: readOnly, Other: ReplaceOther, whole: true, Run: run}
}

// Declare adds the keys of a task.
func (j *Joint) Declare(t *Task) {
	for i := range t.Steps {
		switch s := &t.Steps[i]; {
		case s.Joint != nil:
			j.Reads, j.Writes, j.Bytes = append(j.Reads, s.Joint.Reads...), append(j.Writes, s.Joint.Writes...), j.Bytes+s.Joint.Bytes
		case s.ReadOnly:
			j.Reads = append(j.Reads, s.Key)
		case s.Write != nil:
			j.Writes, j.Bytes = append(j.Writes, s.Key), j.Bytes+len(s.Write.Value)
		default:
			j.Writes, j.Bytes = append(j.Writes, s.Key), j.Bytes+len(s.Value)+s.Bytes
		}
	}
}

// RunOn runs the steps of a task as a part of a Joint that has declared it.
func (t *Task) RunOn(keys *coord.Draft) resp.Reply {
	if len(t.Steps) == 0 {
		return t.Reply
	}
	replies := make([]resp.Reply, len(t.Steps))
	for i := range t.Steps {
		s := &t.Steps[i]
		if s.Joint != nil {
			replies[i] = s.Joint.Run(keys)
			continue
		}
		var change coord.Mutation
		change, replies[i] = s.Apply(new(keys.Get(s.Key)), keys.Now)
		keys.Apply(s.Key, change)
	}
	return t.Result(replies)
}
