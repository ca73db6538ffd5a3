package engine

import (
	"context"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Write writes a value, or deletes a key. Every error is a *coord.WriteError with the
// outcome.
func (c *Coordinator) Write(ctx context.Context, req coord.WriteRequest) (coord.WriteResult, error) {
	return c.kv.Write(ctx, req)
}

// StartWrite starts a write and returns at once.
func (c *Coordinator) StartWrite(ctx context.Context, req coord.WriteRequest, w coord.Waiter) {
	c.kv.StartWrite(ctx, req, w)
}

// Read returns the value of a key, or ErrKeyNotFound.
func (c *Coordinator) Read(ctx context.Context, req coord.ReadRequest) (coord.ReadResult, error) {
	return c.txns.Read(ctx, req)
}

// StartRead starts a read and returns at once.
func (c *Coordinator) StartRead(ctx context.Context, req coord.ReadRequest, w coord.Waiter) {
	c.txns.StartRead(ctx, req, w)
}

// Update changes a key depending on its value. Every error is a *coord.WriteError with the
// outcome.
func (c *Coordinator) Update(ctx context.Context, req coord.UpdateRequest) (coord.UpdateResult, error) {
	return c.txns.Update(ctx, req)
}

// StartUpdate starts a conditional operation and returns at once. The callback must not block, and
// may be called before StartUpdate has returned.
func (c *Coordinator) StartUpdate(ctx context.Context, req coord.UpdateRequest, callback func(coord.UpdateResult, error)) {
	c.txns.StartUpdate(ctx, req, callback)
}

// Transact reads and changes several keys at one moment. Every error is a *coord.WriteError with the
// outcome.
func (c *Coordinator) Transact(ctx context.Context, req coord.TransactionRequest) (coord.TransactionResult, error) {
	return c.txns.Transact(ctx, req)
}

// Now returns the time by which keys expire: the wall clock, corrected if the storage nodes disagree with it.
func (c *Coordinator) Now() time.Time { return c.cluster.Clock.Wall() }

// LockOf returns the lock of a key, or nil. It changes and repairs nothing.
func (c *Coordinator) LockOf(ctx context.Context, tenant, key string) (*coord.LockStatus, error) {
	return c.txns.LockOf(ctx, tenant, key)
}

// Keys lists a page of a tenant's keys in the order of their tokens.
func (c *Coordinator) Keys(ctx context.Context, req coord.KeysRequest) (coord.KeysPage, error) {
	return c.kv.Keys(ctx, req, c.txns)
}

// Explain describes where a key is stored, and in which order its replicas would be asked
// now.
func (c *Coordinator) Explain(ctx context.Context, tenant, key string, level coord.Level) (coord.Explanation, error) {
	return c.kv.Explain(ctx, tenant, key, level)
}

// Inspect reads a key from each of its replicas, in the ring's order.
func (c *Coordinator) Inspect(ctx context.Context, tenant, key string) ([]coord.Copy, error) {
	return c.kv.Inspect(ctx, tenant, key)
}

// Watch sends the newest state of each key that changes, until ctx ends, send fails, or
// the tenant is deleted.
func (c *Coordinator) Watch(ctx context.Context, req coord.WatchRequest, send func(coord.WatchUpdate) error) error {
	return c.watches.Watch(ctx, req, send)
}

// BeginBackup takes the mark for the next backup. It must be called before the first
// Export.
func (c *Coordinator) BeginBackup(ctx context.Context, previous *coord.BackupMark) (coord.BackupStart, error) {
	return c.backups.BeginBackup(ctx, previous)
}

// RecordBackup records a verified backup of a cluster, which began age ago. It fails with
// ErrInvalidRequest if this is another cluster.
func (c *Coordinator) RecordBackup(ctx context.Context, cluster string, age time.Duration) error {
	return c.backups.Record(ctx, cluster, age)
}

// Export passes everything that is held for a tenant to send, page by page.
func (c *Coordinator) Export(ctx context.Context, req coord.ExportRequest, send func(coord.ExportPage) error) error {
	return c.backups.Export(ctx, req, send)
}

// Import writes versions from a backup to all replicas of their keys.
func (c *Coordinator) Import(ctx context.Context, tenantID string, versions []coord.KeyVersion) (result coord.ImportResult, err error) {
	return c.backups.Import(ctx, tenantID, versions)
}

// Repair compares replicas now, as fast as possible. It fails with ErrMigrationConflict
// while the topology changes.
func (c *Coordinator) Repair(ctx context.Context, req coord.RepairRequest, callback func(coord.RepairProgress)) error {
	return c.repairer.Repair(ctx, req, callback)
}
