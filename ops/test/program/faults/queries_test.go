//go:build ci || soak

package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/pairdb/coordinator/ops/test/internal/harness"
	"github.com/pairdb/coordinator/rpc/client"
)

const (
	ticketPrefix = "ticket/"
	tickets      = 12
	ticketStates = 3
	agents       = 2
)

// ticket is an indexed document. Its number never changes, and each write has a revision of its own.
type ticket struct {
	Number   int `json:"number"`
	State    int `json:"state"`
	Revision int `json:"revision"`
}

// key has one of three hash tags, so a transaction has one tag or two, and keys do not sort as numbers do.
func (t ticket) key() string { return fmt.Sprintf("%s{%d}%d", ticketPrefix, t.Number%3, t.Number) }

func (t ticket) value() []byte {
	text, _ := json.Marshal(t) // Integers always have an encoding.
	return text
}

// agent is the only writer of some tickets, and makes one request at a time. So it knows what they can hold during
// its queries, while another agent's writes are running.
type agent struct {
	t      *testing.T
	client *client.Client
	rng    *rand.Rand

	own          []int
	acknowledged map[int]ticket   // acknowledged has the last such write of each of its own tickets.
	inDoubt      map[int][]ticket // These writes may take effect at any time, even after later ones.

	revision, answered, failed int
}

// addTickets stores the tickets, and indexes them.
func (r *round) addTickets() {
	for i := range agents {
		a := &agent{
			t: r.t, client: r.client, rng: rand.New(rand.NewPCG(r.seed, ^uint64(i))),
			acknowledged: map[int]ticket{}, inDoubt: map[int][]ticket{},
		}
		for number := i; number < tickets; number += agents {
			a.own = append(a.own, number)
			harness.Eventually(r.t, harness.StartTimeout, func() error { return a.write(r.t.Context(), number) })
		}
		r.agents = append(r.agents, a)
	}
	r.cluster.Run("index", "create", "-tenants", "*", ticketPrefix, "number")
	r.cluster.Run("index", "create", "-tenants", "*", ticketPrefix, "state", "number")
}

// work changes one or two tickets, and makes both queries. Faults can make any of these requests fail.
func (a *agent) work(ctx context.Context) {
	a.rng.Shuffle(len(a.own), func(i, j int) { a.own[i], a.own[j] = a.own[j], a.own[i] })
	_ = a.write(ctx, a.own[:1+a.rng.IntN(2)]...)

	for _, err := range []error{a.queryAll(ctx), a.queryState(ctx, a.rng.IntN(ticketStates))} {
		if err == nil {
			a.answered++
		} else {
			a.failed++
		}
	}
}

// write gives random states to tickets: to one by a put, and to several by a transaction.
func (a *agent) write(ctx context.Context, numbers ...int) (err error) {
	a.revision++
	var changed []ticket
	var steps []client.Step
	for _, number := range numbers {
		next := ticket{Number: number, State: a.rng.IntN(ticketStates), Revision: a.revision}
		changed = append(changed, next)
		steps = append(steps, client.Step{Kind: client.StepWrite, Key: next.key(), Value: next.value()})
	}
	if len(steps) == 1 {
		err = a.client.Put(ctx, steps[0].Key, steps[0].Value)
	} else {
		_, err = a.client.Commit(ctx, client.TransactRequest{Then: steps})
	}

	for _, next := range changed {
		if err == nil {
			a.acknowledged[next.Number] = next
		} else if _, outcome := harness.InfoOf(err); outcome != string(client.NotApplied) {
			a.inDoubt[next.Number] = append(a.inDoubt[next.Number], next)
		}
	}
	return err
}

// possible returns what one of the agent's own tickets can hold.
func (a *agent) possible(number int) []ticket {
	return append([]ticket{a.acknowledged[number]}, a.inDoubt[number]...)
}

// query asks in a random direction, and returns the tickets by ascending number. It checks what holds for any result.
func (a *agent) query(ctx context.Context, where client.Where) (found []ticket, _ error) {
	q := client.Query{Prefix: ticketPrefix, Where: where, OrderBy: []string{"number"}, Reverse: a.rng.IntN(2) == 0}
	for e, err := range a.client.Query(ctx, q) {
		if err != nil {
			return nil, err
		}
		var got ticket
		if err := json.Unmarshal(e.Value, &got); err != nil || got.key() != e.Key {
			a.t.Errorf("the query %+v has returned %s with the value %q", q, e.Key, e.Value)
		}
		found = append(found, got)
	}
	if q.Reverse {
		slices.Reverse(found)
	}

	for i, got := range found {
		// A ticket has only one position, so not even a running write can make it appear twice.
		if i > 0 && found[i-1].Number >= got.Number {
			a.t.Errorf("the query %+v has returned a ticket twice or out of order: %+v", q, found)
		}
		if slices.Contains(a.own, got.Number) && !slices.Contains(a.possible(got.Number), got) {
			a.t.Errorf("the query %+v has returned %+v, want one of %+v", q, got, a.possible(got.Number))
		}
	}
	return found, nil
}

// queryAll uses the index whose field no write changes, so no ticket may be absent.
func (a *agent) queryAll(ctx context.Context) error {
	found, err := a.query(ctx, nil)
	if err == nil && len(found) != tickets {
		a.t.Errorf("a query for all %d tickets has returned %+v", tickets, found)
	}
	return err
}

// queryState uses the index whose entries move. A ticket may be absent only if it can have another state.
func (a *agent) queryState(ctx context.Context, state int) error {
	found, err := a.query(ctx, client.Where{"state": state})
	if err != nil {
		return err
	}
	differs := func(t ticket) bool { return t.State != state }
	if slices.ContainsFunc(found, differs) {
		a.t.Errorf("a query for the state %d has returned %+v", state, found)
	}
	for _, number := range a.own {
		present := slices.ContainsFunc(found, func(t ticket) bool { return t.Number == number })
		if !present && !slices.ContainsFunc(a.possible(number), differs) {
			a.t.Errorf("a query for the state %d lacks %+v: %+v", state, a.acknowledged[number], found)
		}
	}
	return nil
}

// judgeQueries checks that queries were answered under faults, and that both indexes have outlasted these.
func (r *round) judgeQueries() {
	var answered, failed int
	for _, a := range r.agents {
		answered += a.answered
		failed += a.failed
		for state := range ticketStates {
			harness.Eventually(r.t, time.Minute, func() error {
				return errors.Join(a.queryAll(r.t.Context()), a.queryState(r.t.Context(), state))
			})
		}
	}
	r.t.Logf("%d queries were answered, and %d failed", answered, failed)
	if answered == 0 {
		r.t.Error("no query has succeeded")
	}
}
