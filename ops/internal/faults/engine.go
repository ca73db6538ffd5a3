package faults

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/rpc/entry"
)

// Engine wraps an engine, so that it loses responses.
func (f *Injector) Engine(e entry.Engine) entry.Engine { return &engine{e, f} }

type engine struct {
	entry.Engine
	faults *Injector
}

// lose returns the error for a write that has taken effect, or nil if its response arrives.
func (f *Injector) lose() error {
	for {
		left := f.losses.Load()
		if left == 0 {
			return nil
		}
		if f.losses.CompareAndSwap(left, left-1) {
			return &coord.WriteError{Outcome: coord.InDoubt, Err: fmt.Errorf("%w: the responses of the replicas were lost on request", coord.ErrNoQuorum)}
		}
	}
}

func (f *Injector) written(result coord.WriteResult, err error) (coord.WriteResult, error) {
	if err == nil {
		if lost := f.lose(); lost != nil {
			return coord.WriteResult{}, lost
		}
	}
	return result, err
}

func (e *engine) StartWrite(ctx context.Context, req coord.WriteRequest, w coord.Waiter) {
	if e.faults.losses.Load() > 0 {
		w = &waiter{w, e.faults}
	}
	e.Engine.StartWrite(ctx, req, w)
}

type waiter struct {
	coord.Waiter
	faults *Injector
}

func (w *waiter) Written(result coord.WriteResult, err error) {
	w.Waiter.Written(w.faults.written(result, err))
}

// observe changes an update so that its result can be lost. An update that changes nothing keeps its
// response, and so does one of a lease, which clients renew in the background at any time.
func (f *Injector) observe(req *coord.UpdateRequest) func(coord.UpdateResult, error) (coord.UpdateResult, error) {
	var changes atomic.Bool
	update, exempt := req.Update, req.Lease
	req.Update = func(found coord.State, now time.Time) (coord.Mutation, any) {
		mutation, response := update(found, now)
		changes.Store(mutation.Kind != coord.MutationNone)
		return mutation, response
	}
	return func(result coord.UpdateResult, err error) (coord.UpdateResult, error) {
		_, rejected := result.Response.(error)
		if err == nil && !exempt && !rejected && (changes.Load() || result.Duplicate) {
			if lost := f.lose(); lost != nil {
				return coord.UpdateResult{}, lost
			}
		}
		return result, err
	}
}

func (e *engine) StartUpdate(ctx context.Context, req coord.UpdateRequest, callback func(coord.UpdateResult, error)) {
	updated := e.faults.observe(&req)
	e.Engine.StartUpdate(ctx, req, func(result coord.UpdateResult, err error) { callback(updated(result, err)) })
}

func (e *engine) Transact(ctx context.Context, req coord.TransactionRequest) (coord.TransactionResult, error) {
	result, err := e.Engine.Transact(ctx, req)
	if _, rejected := result.Response.(error); !rejected && (result.Committed || result.Duplicate) {
		if lost := e.faults.lose(); lost != nil {
			return coord.TransactionResult{}, lost
		}
	}
	return result, err
}

func (e *engine) Watch(ctx context.Context, req coord.WatchRequest, send func(coord.WatchUpdate) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(e.faults.life, cancel)()
	err := e.Engine.Watch(ctx, req, send)
	if e.faults.life.Err() != nil {
		return coord.ErrShuttingDown
	}
	return err
}
