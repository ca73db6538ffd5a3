//go:build freeze

package formats

import (
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ops/test/support/must"
)

// leavePromise does to a node what a coordinator does that dies right after a commit in one round: the node has
// accepted both keys, and nobody has released its promise. The ballot must be above all that the node has seen.
func (r *recording) leavePromise(node coord.Replica, keyspace string, timestamp int64) {
	metadata := r.stores.openMetadata(r.T)
	defer metadata.Close()
	epoch := must.Value(metadata.Topology(r.Context()))(r.T).Epoch

	ballot := coord.Head{Timestamp: timestamp, Writer: coord.Writer{ID: "coordinator-2", Incarnation: 1}}
	ballot.History = new(coord.Head).Changed(ballot.Ballot(), 0)
	round := &coord.Round{First: timestamp}
	for _, key := range promisedKeys() {
		version := coord.Version{Head: ballot, Value: []byte(key)}
		round.Keys = append(round.Keys, coord.RoundKey{Token: plainToken(tenant, key), Key: key, Version: version})
	}

	for _, kind := range []coord.CallKind{coord.CallPrepareKeys, coord.CallAcceptKeys} {
		done := make(caller, 1)
		node.Do(&coord.Call{
			Kind: kind, Keyspace: keyspace, Key: round.Keys[0].Key, Token: round.Keys[0].Token, Epoch: epoch,
			Version: coord.Version{Head: ballot}, Round: round, Hold: coord.LongPromiseHold, Caller: done,
		})
		must.Succeed(r.T, (<-done).Err)
	}
}
