package engine

import (
	"context"
	"crypto/rand"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Update changes a key depending on its value. It returns once the consistency level has
// accepted the change, or a quorum holds the value that made the EditFunc change nothing.
// Every error is a *coord.WriteError with the outcome.
func (c *Coordinator) Update(ctx context.Context, req coord.UpdateRequest) (coord.UpdateResult, error) {
	type outcome struct {
		result coord.UpdateResult
		err    error
	}
	done := make(chan outcome, 1)
	t := c.startTurn(req, func(r coord.UpdateResult, err error) { done <- outcome{r, err} })
	select {
	case o := <-done:
		return o.result, o.err
	case <-ctx.Done():
		t.leave(abandonError(ctx))
		o := <-done
		return o.result, o.err
	}
}

// StartUpdate starts a conditional operation and returns at once. Tell receives the answer, at
// the latest when the request's deadline has passed. It must not block, and may be called
// before StartEdit has returned.
func (c *Coordinator) StartUpdate(req coord.UpdateRequest, tell func(coord.UpdateResult, error)) {
	c.startTurn(req, tell)
}

func (c *Coordinator) startTurn(req coord.UpdateRequest, tell func(coord.UpdateResult, error)) *turn {
	if req.Lease {
		req.Key = coord.LeaseKey(req.Key)
	}
	t := &turn{request: req, tell: tell}
	if err := c.begin(); err != nil {
		t.leave(err)
		return t
	}
	t.tell = func(r coord.UpdateResult, err error) {
		c.ended()
		tell(r, err)
	}
	if !req.Deadline.IsZero() {
		timer := time.AfterFunc(time.Until(req.Deadline), func() { t.leave(coord.ErrDeadlineExceeded) })
		ended := t.tell
		t.tell = func(r coord.UpdateResult, err error) {
			timer.Stop()
			ended(r, err)
		}
	}
	first, err := c.queue.join(t)
	switch {
	case err != nil:
		t.leave(err)
	case first:
		c.startEdit([]*turn{t})
	}
	return t
}

// nextEdit starts the next edit of a turn's key, if others wait for it.
func (c *Coordinator) nextEdit(last *turn) {
	if turns := c.queue.next(last.request.Tenant, last.request.Key); len(turns) > 0 {
		c.startEdit(turns)
	}
}

// startEdit starts an operation for turns of the same key.
func (c *Coordinator) startEdit(turns []*turn) {
	c.active.Add(1)
	req := &turns[0].request
	if v, t, ok := c.tenantAtHand(req.Tenant); ok {
		c.runEdit(v, t, turns)
		return
	}
	go func() {
		v, t, err := c.awaitTenant(context.Background(), req.Tenant, req.Deadline)
		if err != nil {
			c.ended()
			for _, waiting := range turns {
				waiting.leave(err)
			}
			c.nextEdit(turns[0])
			return
		}
		c.runEdit(v, t, turns)
	}()
}

func (c *Coordinator) runEdit(v *view, t *coord.Tenant, turns []*turn) {
	level := coord.Quorum
	for _, waiting := range turns {
		level = max(level, waiting.request.Level)
	}
	o := c.open(opEdit, v, t, turns[0].request.Key, level, time.Time{})
	o.traceFrom(turns[0].request.Trace)
	o.edit.turns = turns
	o.edit.conditional.issuer, o.edit.conditional.deadline, o.edit.conditional.trip = c.issuer, o.deadline, o.edit.hedge
	if req := &turns[0].request; turns[0].alone() {
		o.edit.keyed = &keyedEdit{print: req.Fingerprint, retryAt: never}
		rand.Read(o.edit.keyed.attempt[:])
		o.keyedRequest = coord.IdempotentRequest{Tenant: o.edit.tenant, Key: req.Key, IdempotencyKey: req.IdempotencyKey}
	}
	o.start()
}
