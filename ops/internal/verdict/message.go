package verdict

import (
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/internal/telemetry/health"
	"github.com/pairdb/coordinator/ring"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
)

// Message converts the diagnosis of the cluster's health to the protobuf message that clients get.
func (v Verdict) Message() *pb.Verdict {
	m := &pb.Verdict{State: v.State}
	for _, f := range v.Findings {
		m.Findings = append(m.Findings, &pb.Finding{
			Severity: int32(f.Severity), What: f.What, Means: f.Means, Do: f.Do,
		})
	}
	return m
}

// FactsOf extracts the inputs of Judge from a status response, because a coordinator of release 0.1.0 sends no diagnosis.
func FactsOf(s *pb.GetStatusResponse) Facts {
	f := Facts{Ready: true, Running: true, Products: map[string]string{}}
	f.Status.ClockCorrection = time.Duration(s.GetClockCorrectionMs()) * time.Millisecond
	f.Status.Catalog.Unrecorded = s.GetUnrecordedTenants()
	if reason := s.GetDivergedReason(); reason != "" {
		f.Status.Catalog.Diverged = errors.New(reason)
	}
	for _, store := range s.GetStores() {
		f.Products[store.GetName()] = store.GetProduct()
		if !store.GetReachable() {
			f.Dependencies = append(f.Dependencies, health.Dependency{
				Name: store.GetName(), State: "down", Error: store.GetUnavailableReason(),
			})
		}
	}
	var t coord.Topology
	absent := map[string]bool{}
	for _, n := range s.GetNodes() {
		info := n.GetNode()
		state := coord.NodeState{
			StorageNode: coord.StorageNode{
				ID: info.GetNodeId(), Host: info.GetHost(), Port: int(info.GetPort()),
				Status:       coord.NodeStatus(info.GetStatus()),
				VirtualNodes: int(info.GetVirtualNodes()), PlacedZone: info.GetPlacedZone(),
			},
			DiskUsedFraction: float64(info.GetDiskUsagePercent()) / 100,
			DamagedShare:     n.GetDamagedShare(), Rebuilding: n.GetRebuilding(),
			ClockKnown: n.ClockOffsetMs != nil, ClockOffset: time.Duration(n.GetClockOffsetMs()) * time.Millisecond,
		}
		if !n.GetReachable() {
			state.Unavailable = errors.New(n.GetUnavailableReason())
		}
		absent[state.ID] = !n.GetReachable() || n.GetRebuilding()
		f.Status.Nodes, t.Nodes = append(f.Status.Nodes, state), append(t.Nodes, state.StorageNode)
	}
	if r, err := t.Ring(); err == nil && r.Len() > 0 {
		f.Outages = estimateOutages(r, absent)
	}
	return f
}

// estimateOutages returns the share of keys that lack a quorum while the given nodes are absent. The estimate assumes
// coord.UsualReplicationFactor, and no topology change.
func estimateOutages(r *ring.Ring, absent map[string]bool) []coord.Outage {
	o, nodes := coord.Outage{Factor: min(coord.UsualReplicationFactor, r.Len()), Level: coord.Quorum}, r.Nodes()
	for _, keys := range ring.Ranges(r, o.Factor, r, o.Factor) {
		isAbsent := func(i uint32) bool { return absent[nodes[i].ID] }
		if len(slices.DeleteFunc(keys.Old, isAbsent)) < coord.Majority(o.Factor) {
			o.Reads += keys.Share()
		}
	}
	o.Writes = o.Reads
	if o.Reads == 0 {
		return nil
	}
	return []coord.Outage{o}
}
