package coord

import (
	"fmt"
	"math"
)

// ClusterVersion decides which formats, messages and tables all processes of a cluster use.
// The cluster version never falls, and rises only when an operator finishes an upgrade.
//
// The epoch encodes the cluster version: version 1 has the epochs below one billion, version 2 the next billion,
// and so on. The rules for epochs therefore protect the cluster version too. A storage node stores a higher epoch
// before serving a call, rejects calls with a lower epoch, and overrules a metadata store that went back in time.
type ClusterVersion uint32

// This build serves the cluster versions from OldestClusterVersion to NewestClusterVersion. It opens all lower ones,
// but such a cluster is dormant: it serves no keys until an operator finishes the upgrade.
const (
	OldestClusterVersion ClusterVersion = ClusterVersion8
	NewestClusterVersion ClusterVersion = ClusterVersion9
)

// ClusterVersion4 is the cluster version of release 0.4.0. With it, a data directory has the indexes and the stored
// hash tree by which background work follows the changes, and the metadata store has no hints or idempotency records.
const ClusterVersion4 ClusterVersion = 4

// ClusterVersion8 is the cluster version of release 0.8.0. With it, a tenant can be closed, backups have revocations
// and idempotency records, page tokens are sealed, and stamped writes name their versions.
const ClusterVersion8 ClusterVersion = 8

// ClusterVersion9 is the cluster version of release 0.9.0. With it, indexes can have TermFormat3, multi-key rounds are
// large, and the commit of a transaction with locks names the versions of its changes.
const ClusterVersion9 ClusterVersion = 9

const epochsPerVersion = 1_000_000_000

// ClusterVersionOf returns the cluster version that an epoch belongs to.
func ClusterVersionOf(epoch uint64) ClusterVersion {
	return ClusterVersion(min(epoch/epochsPerVersion+1, math.MaxUint32))
}

// FirstEpoch returns the lowest epoch of a version.
func (v ClusterVersion) FirstEpoch() uint64 { return uint64(v-1) * epochsPerVersion }

// ClusterVersion returns the version of the cluster.
func (t *Topology) ClusterVersion() ClusterVersion { return ClusterVersionOf(t.Epoch) }

// ClusterVersions is the range of cluster versions that a build serves.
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

// CheckEpoch returns ErrClusterVersion if an epoch belongs to a version above the range, whose formats are unknown.
func (s ClusterVersions) CheckEpoch(epoch uint64) error {
	if v := ClusterVersionOf(epoch); v > s.Newest {
		return fmt.Errorf("%w: the cluster has version %d, and this build supports %v; "+
			"run the release to which the cluster was upgraded",
			ErrClusterVersion, v, s)
	}
	return nil
}

// Dormant returns ErrUpgradeUnfinished if an epoch belongs to a version below the range.
// Epoch 0 belongs to no cluster, and is accepted.
func (s ClusterVersions) Dormant(epoch uint64) error {
	if v := ClusterVersionOf(epoch); v < s.Oldest && epoch != 0 {
		return fmt.Errorf("%w: the cluster has version %d, and this build serves keys from version %d on; "+
			"start it in place of all older processes, and then run: coordinator upgrade finish",
			ErrUpgradeUnfinished, v, s.Oldest)
	}
	return nil
}

// Process is a coordinator or a storage node that takes part in an upgrade.
type Process struct {
	Coordinator bool // Coordinator is false for a storage node.
	ID          string
	Version     string          // Version is the software release, or empty if unknown.
	Supports    ClusterVersions // Supports is zero if unknown.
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
	// An upgrade is in progress while Target is higher than Current.
	Target    ClusterVersion
	Processes []Process // Processes lists the coordinators and then the storage nodes, each ordered by id.
}
