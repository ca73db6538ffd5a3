package coord

import (
	"fmt"
	"math"
)

// ClusterVersion decides which formats, messages and tables all processes of a cluster use.
// It never falls, and rises only when an operator finishes an upgrade.
//
// It is a part of the epoch: version 1 has the epochs below one billion, version 2 the next
// billion, and so on. So everything that protects the epoch also protects the version. Every
// call carries it, a storage node stores it before it serves the call, coordinators with a
// lower one are rejected, and a metadata store that goes back in time is overruled.
type ClusterVersion uint32

// The cluster versions that this build supports.
const (
	OldestClusterVersion ClusterVersion = 1 // release 0.1.0
	NewestClusterVersion ClusterVersion = 1
)

const epochsPerVersion = 1_000_000_000

// ClusterVersionOf returns the cluster version that an epoch belongs to.
func ClusterVersionOf(epoch uint64) ClusterVersion {
	return ClusterVersion(min(epoch/epochsPerVersion+1, math.MaxUint32))
}

// FirstEpoch returns the lowest epoch of a version.
func (v ClusterVersion) FirstEpoch() uint64 { return uint64(v-1) * epochsPerVersion }

// ClusterVersion returns the version of the cluster.
func (t *Topology) ClusterVersion() ClusterVersion { return ClusterVersionOf(t.Epoch) }

// ClusterVersions is the range of cluster versions that a build supports.
type ClusterVersions struct{ Oldest, Newest ClusterVersion }

// SupportedVersions returns the range of this build.
func SupportedVersions() ClusterVersions {
	return ClusterVersions{OldestClusterVersion, NewestClusterVersion}
}

func (s ClusterVersions) String() string {
	if s.Oldest == s.Newest {
		return fmt.Sprintf("cluster version %d", s.Newest)
	}
	return fmt.Sprintf("cluster versions %d to %d", s.Oldest, s.Newest)
}

// CheckEpoch returns ErrClusterVersion unless the version of an epoch is in the range.
// Epoch 0 belongs to no cluster, and is accepted.
func (s ClusterVersions) CheckEpoch(epoch uint64) error {
	switch v := ClusterVersionOf(epoch); {
	case v > s.Newest:
		return fmt.Errorf("%w: the cluster has version %d, and this build supports %v; run the release to which the cluster was upgraded", ErrClusterVersion, v, s)
	case v < s.Oldest && epoch != 0:
		return fmt.Errorf("%w: the cluster has version %d, and this build supports %v; first finish the upgrade to an earlier release", ErrClusterVersion, v, s)
	}
	return nil
}

// Process is a coordinator or a storage node, with its build.
type Process struct {
	Coordinator bool // otherwise it is a storage node
	ID          string
	Version     string          // of its software; empty if it is unknown
	Supports    ClusterVersions // zero if it is unknown
	// Obstacle is why the process keeps the upgrade from being finished, or nil.
	Obstacle error
}

// Kind returns "coordinator" or "storage node".
func (p *Process) Kind() string {
	if p.Coordinator {
		return "coordinator"
	}
	return "storage node"
}

// Upgrade is the state of a cluster's upgrade.
type Upgrade struct {
	Current ClusterVersion
	// Target is the newest version that any available process supports, and at least Current.
	// An upgrade is in progress while it is higher.
	Target    ClusterVersion
	Processes []Process // coordinators, then storage nodes, each ordered by id
}
