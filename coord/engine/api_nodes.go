package engine

import (
	"context"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/upgrade"
)

// Refresh reads the topology from the metadata store now.
func (c *Coordinator) Refresh(ctx context.Context) error {
	return c.cluster.Refresh(ctx)
}

// AwaitNodes waits until the connection to each node has been established or has failed
// once, for at most a second.
func (c *Coordinator) AwaitNodes(ctx context.Context) {
	c.cluster.AwaitNodes(ctx)
}

// Coordinators returns the running coordinators of the cluster, ordered by node id.
func (c *Coordinator) Coordinators(ctx context.Context) ([]coord.RunningCoordinator, error) {
	return c.cluster.Coordinators(ctx)
}

// Failed returns a channel that receives an error if the process must exit: another one has
// taken its node id, or the cluster was upgraded beyond this build.
func (c *Coordinator) Failed() <-chan error {
	return c.cluster.Failed()
}

// RegisterNode adds a node from the configuration, unless a node with its id is or was a
// member.
func (c *Coordinator) RegisterNode(ctx context.Context, n coord.StorageNode) (registered bool, err error) {
	return c.rebalancer.RegisterNode(ctx, n)
}

// AddNode adds a storage node, after asking it for its identity. AddNode fails with
// ErrNodeInUse if the id or the data directory belongs to another node.
func (c *Coordinator) AddNode(ctx context.Context, n coord.StorageNode) (begun coord.Migration, err error) {
	return c.rebalancer.AddNode(ctx, n)
}

// RemoveNode starts to remove a member.
func (c *Coordinator) RemoveNode(ctx context.Context, id string, how coord.Removal) (begun coord.Migration, err error) {
	return c.rebalancer.RemoveNode(ctx, id, how)
}

// ApplyZones starts to spread the replicas of all keys over the recorded zones of the
// storage nodes.
func (c *Coordinator) ApplyZones(ctx context.Context) (begun coord.Migration, err error) {
	return c.rebalancer.ApplyZones(ctx)
}

// AcceptOlder gives nodes with an older disk their vote back, although writes may be
// missing on it and deleted values may be back.
func (c *Coordinator) AcceptOlder(ctx context.Context, ids []string) (accepted []string, err error) {
	return c.rebalancer.AcceptOlder(ctx, ids)
}

// AcceptLostDisks lets the waiting rebuild of a node use the replicas that are left, although
// acknowledged writes may be missing on them.
func (c *Coordinator) AcceptLostDisks(ctx context.Context, id string) (coord.Migration, error) {
	return c.rebalancer.AcceptLostDisks(ctx, id)
}

// Plan estimates what a topology change would move.
func (c *Coordinator) Plan(ctx context.Context, req coord.PlanRequest) (coord.Plan, error) {
	return c.rebalancer.Plan(ctx, req)
}

// Migration returns a migration with its progress, or ErrMigrationNotFound.
func (c *Coordinator) Migration(ctx context.Context, id string) (coord.MigrationState, error) {
	return c.rebalancer.Migration(ctx, id)
}

// Migrations lists the migrations that are waiting or in progress, and the last that
// ended, oldest first.
func (c *Coordinator) Migrations(ctx context.Context) ([]coord.MigrationState, error) {
	return c.rebalancer.Migrations(ctx)
}

// RunningMigration returns the migration in progress.
func (c *Coordinator) RunningMigration() (m coord.MigrationState, ok bool) {
	return c.rebalancer.RunningMigration()
}

// CancelMigration cancels a migration. It fails with ErrMigrationNotFound, or with
// ErrMigrationConflict if the migration has ended or cannot be cancelled.
func (c *Coordinator) CancelMigration(ctx context.Context, id string) error {
	return c.rebalancer.CancelMigration(ctx, id)
}

// Recover fills an empty or older metadata store from storage nodes, of which only Host and
// Port need to be set. With plan, it changes nothing.
func (c *Coordinator) Recover(ctx context.Context, nodes []coord.StorageNode, plan bool) (coord.Recovery, error) {
	return c.cluster.Recover(ctx, nodes, plan)
}

// Upgrade returns the cluster version, and the build of every process.
func (c *Coordinator) Upgrade(ctx context.Context) (coord.Upgrade, error) {
	return upgrade.Status(ctx, c.cluster)
}

// FinishUpgrade raises the cluster version, and reports whether it was lower. It fails with
// ErrUpgradeBlocked if a process is older or does not respond.
func (c *Coordinator) FinishUpgrade(ctx context.Context) (u coord.Upgrade, raised bool, err error) {
	return upgrade.Finish(ctx, c.cluster)
}
