package coord

// Reserve says why an apply may use the disk space that a full storage node keeps free. The node decides how much
// of that space each reason gets. A node that does not know a reason treats the apply as new data.
type Reserve uint8

const (
	// ReserveNone marks writes that a full disk rejects: new data, and copies that no client waits for.
	ReserveNone Reserve = iota
	// ReserveForDeletion lets a full disk accept a lock, an unlock, or a change that adds no data (see Mutation.Adds).
	// Any lock may belong to a deletion, because a transaction's function runs only after the keys are locked.
	ReserveForDeletion
	// ReserveForRead lets a full disk accept an existing version that a quorum must hold before the key can be read.
	ReserveForRead
	// ReserveToFree lets even a disk whose reserve is nearly used up accept an unlock, and each step of a request that
	// only deletes. It needs ClusterVersion9.
	ReserveToFree
)

// Adds reports whether a mutation of found stores new data, which full storage nodes reject. Removing members from a
// collection adds no data. An unlock adds none either, because the transaction's record already holds the change.
func (m *Mutation) Adds(found *State) bool {
	shrinks := m.Type != TypeString && m.Type == found.Type && len(m.Value) < found.Len()
	return m.Kind == MutationSet && !shrinks && !m.Unlock && !m.Auxiliary
}
