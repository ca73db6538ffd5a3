package cluster

import (
	"context"
	"math"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// StoredSizes asks the storage nodes how many bytes each of at most coord.MaxSizes tenants stores.
// At least half of the nodes must respond. The share of the remaining nodes is extrapolated.
func (c *Cluster) StoredSizes(ctx context.Context, tenants []coord.Tenant) (coord.StoredSizes, error) {
	if err := c.InFlight.Begin(); err != nil {
		return coord.StoredSizes{}, err
	}
	defer c.InFlight.End()
	keyspaces := make([]string, len(tenants))
	for i := range tenants {
		keyspaces[i] = tenants[i].Keyspace
	}
	v := c.View()
	failed := &coord.QuorumError{Phase: "measure tenants", Level: coord.Quorum, Need: (len(v.Members) + 1) / 2}
	responses, errs := AskEnough(ctx, v.Members, AtLeast(failed.Need), protocol.RequestStragglerWait,
		func(ctx context.Context, p *Peer) ([]coord.Usage, error) {
			return p.Replica.Sizes(ctx, keyspaces)
		})
	sizes := coord.StoredSizes{Usage: make([]coord.Usage, len(tenants)), Above: v.Migration != nil ||
		topology.NeedsCleanup(&v.Topology)}
	for n, err := range errs {
		if err != nil {
			failed.Add(v.Members[n].Node.ID, err)
			continue
		}
		failed.Have++
		for i, usage := range responses[n] {
			sizes.Usage[i].Add(usage, 1)
		}
	}
	if failed.Have < failed.Need || failed.Have == 0 {
		return coord.StoredSizes{}, failed
	}
	for i := range tenants {
		copies := float64(tenants[i].ReplicationFactor) * float64(failed.Have) / float64(len(v.Members))
		u := &sizes.Usage[i]
		for _, size := range []*int64{
			&u.Live, &u.LeasesAndReceipts, &u.Tombstones, &u.Transient, &u.Leases, &u.EndedLeases, &u.Stamped,
		} {
			*size = int64(math.Round(float64(*size) / copies))
		}
	}
	return sizes, nil
}
