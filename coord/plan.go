package coord

// Removal is how to remove a node.
type Removal struct {
	// Force removes a node that is lost. Its data is rebuilt from the other
	// replicas.
	Force bool
	// AcceptLoss allows the removal even if some keys have no other replica.
	AcceptLoss bool
}

// PlanRequest describes a topology change: a node to be added, the id of a node
// to be removed, or the recorded zones of all nodes.
type PlanRequest struct {
	Add    *StorageNode
	Remove string
	How    Removal
	Zones  bool
}

// Plan is the data that a topology change would move. Its figures are
// estimates.
type Plan struct {
	Ranges int // whose replicas would change
	Keys   int64
	Bytes  int64
	Moves  []PlanMove // sorted by node ids
	Nodes  []PlanNode // sorted by id, including the added or removed node
}

// PlanMove is what one node would receive from another.
type PlanMove struct {
	From, To string
	Ranges   int
	Keys     int64
	Bytes    int64
}

// PlanNode is what a node holds before and after the change. Shares are from 0
// to 1, and refer to all replicas of tenants with the highest replication
// factor.
type PlanNode struct {
	ID                      string
	KeysBefore, KeysAfter   int64
	ShareBefore, ShareAfter float64
}
