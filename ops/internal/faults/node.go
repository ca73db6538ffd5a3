package faults

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// node wraps a storage node, and rejects all calls while stopped, as if connections were refused.
// The replica is not embedded, so that a new method cannot bypass the check.
type node struct {
	replica coord.Replica
	stopped *atomic.Bool
}

// stoppedError means that a call has had no effect, and may be sent again.
type stoppedError struct{}

func (stoppedError) Error() string { return "stopped on request" }
func (stoppedError) Unwrap() []error {
	return []error{coord.ErrReplicaRejected, coord.ErrReplicaUnavailable}
}

func (n *node) Unavailable() error {
	if n.stopped.Load() {
		return stoppedError{}
	}
	return n.replica.Unavailable()
}

func (n *node) Do(call *coord.Call) {
	if n.stopped.Load() {
		call.Finish(stoppedError{})
		return
	}
	// A storage node rejects writes sent over coord.MessageLifetime ago, which an injected clock jump would trigger.
	// Incarnation 0 turns that check off. This is safe for a call whose own deadline is the stricter bound.
	if !call.Deadline.IsZero() && time.Until(call.Deadline) < coord.MessageLifetime {
		call.Incarnation = 0
	}
	n.replica.Do(call)
}

func (n *node) Heartbeat() coord.Heartbeat { return n.replica.Heartbeat() }

func (n *node) Close() error { return n.replica.Close() }

func ask[T any](n *node, call func() (T, error)) (result T, err error) {
	if n.stopped.Load() {
		return result, stoppedError{}
	}
	return call()
}

func (n *node) Describe(ctx context.Context) (coord.NodeDescription, error) {
	return ask(n, func() (coord.NodeDescription, error) { return n.replica.Describe(ctx) })
}

func (n *node) Sizes(ctx context.Context, keyspaces []string) ([]coord.Usage, error) {
	return ask(n, func() ([]coord.Usage, error) { return n.replica.Sizes(ctx, keyspaces) })
}

func (n *node) Strip(ctx context.Context, before int64) (bool, error) {
	return ask(n, func() (bool, error) { return n.replica.Strip(ctx, before) })
}

func (n *node) Catalog(ctx context.Context, r coord.CatalogRequest) (coord.CatalogResponse, error) {
	return ask(n, func() (coord.CatalogResponse, error) { return n.replica.Catalog(ctx, r) })
}

func (n *node) CatalogSummary(ctx context.Context) (coord.CatalogSummary, error) {
	return ask(n, func() (coord.CatalogSummary, error) { return n.replica.CatalogSummary(ctx) })
}

func (n *node) OpenPromises(ctx context.Context, r coord.PromisesRequest) (coord.OpenPromises, error) {
	return ask(n, func() (coord.OpenPromises, error) { return n.replica.OpenPromises(ctx, r) })
}

func (n *node) Scan(ctx context.Context, r coord.ScanRequest) (coord.ScanPage, error) {
	return ask(n, func() (coord.ScanPage, error) { return n.replica.Scan(ctx, r) })
}

func (n *node) List(ctx context.Context, r coord.ListRequest) (coord.ScanPage, error) {
	return ask(n, func() (coord.ScanPage, error) { return n.replica.List(ctx, r) })
}

func (n *node) ClaimRange(ctx context.Context, r coord.ListRequest, claim coord.Claim) (coord.ScanPage, error) {
	return ask(n, func() (coord.ScanPage, error) { return n.replica.ClaimRange(ctx, r, claim) })
}

func (n *node) FindGarbage(ctx context.Context, r coord.GarbageRequest) (coord.ScanPage, error) {
	return ask(n, func() (coord.ScanPage, error) { return n.replica.FindGarbage(ctx, r) })
}

func (n *node) ExportSnapshot(ctx context.Context, r coord.SnapshotRequest) (coord.ScanPage, error) {
	return ask(n, func() (coord.ScanPage, error) { return n.replica.ExportSnapshot(ctx, r) })
}

func (n *node) Journal(ctx context.Context, r coord.JournalRequest) ([]coord.JournalEntry, error) {
	return ask(n, func() ([]coord.JournalEntry, error) { return n.replica.Journal(ctx, r) })
}

func (n *node) Incarnation(ctx context.Context, epoch, generation uint64) (uint64, error) {
	return ask(n, func() (uint64, error) { return n.replica.Incarnation(ctx, epoch, generation) })
}

func (n *node) EndClaims(ctx context.Context, keyspace string, transaction coord.Since) error {
	if n.stopped.Load() {
		return stoppedError{}
	}
	return n.replica.EndClaims(ctx, keyspace, transaction)
}

func (n *node) Checksums(ctx context.Context, r coord.ChecksumRequest) ([]coord.SpanChecksums, error) {
	return ask(n, func() ([]coord.SpanChecksums, error) { return n.replica.Checksums(ctx, r) })
}

func (n *node) Changes(ctx context.Context, r coord.ChangesRequest) (coord.ChangesPage, error) {
	return ask(n, func() (coord.ChangesPage, error) { return n.replica.Changes(ctx, r) })
}

func (n *node) Floors(
	ctx context.Context, epoch, generation uint64, raise []coord.LowWaterMark,
) ([]coord.LowWaterMark, error) {
	return ask(n, func() ([]coord.LowWaterMark, error) {
		return n.replica.Floors(ctx, epoch, generation, raise)
	})
}

func (n *node) Advance(ctx context.Context, known, least uint64) (uint64, error) {
	return ask(n, func() (uint64, error) { return n.replica.Advance(ctx, known, least) })
}

func (n *node) Clear(ctx context.Context, below uint64, uuid string) (bool, error) {
	return ask(n, func() (bool, error) { return n.replica.Clear(ctx, below, uuid) })
}

func (n *node) Prune(ctx context.Context, req coord.PruneRequest) (coord.PruneResponse, error) {
	return ask(n, func() (coord.PruneResponse, error) { return n.replica.Prune(ctx, req) })
}

func (n *node) Discard(ctx context.Context, epoch uint64, spans []ring.Span) error {
	if n.stopped.Load() {
		return stoppedError{}
	}
	return n.replica.Discard(ctx, epoch, spans)
}

func (n *node) Erase(ctx context.Context, req coord.EraseRequest) (coord.EraseResponse, error) {
	return ask(n, func() (coord.EraseResponse, error) { return n.replica.Erase(ctx, req) })
}

func (n *node) Forget(ctx context.Context, req coord.ForgetRequest) (coord.ForgetResponse, error) {
	return ask(n, func() (coord.ForgetResponse, error) { return n.replica.Forget(ctx, req) })
}

func (n *node) Hold(ctx context.Context, r coord.HoldRequest) (coord.Moment, error) {
	return ask(n, func() (coord.Moment, error) { return n.replica.Hold(ctx, r) })
}

func (n *node) Release(ctx context.Context, id coord.SnapshotID, base coord.NodeMark) (coord.Delta, error) {
	return ask(n, func() (coord.Delta, error) { return n.replica.Release(ctx, id, base) })
}

func (n *node) CloseSnapshot(ctx context.Context, mark coord.NodeMark, remember bool) error {
	if n.stopped.Load() {
		return stoppedError{}
	}
	return n.replica.CloseSnapshot(ctx, mark, remember)
}
