package cluster

import (
	"errors"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// Offer is a version to be written to replicas without reading the replicas first.
type Offer struct {
	coord.Position
	Version coord.Version
	Intent  coord.Intent
	To      []*Peer // To lists the replicas that receive the version. With none, nothing is sent.

	Accepted bool // Offerer.Send sets Accepted if all replicas in To hold exactly this version now.
	Stored   bool // Offerer.Send sets Stored if some replica in To has newly stored the version.
}

// RepairOffer returns the Offer of k's newest version to the peers that lack it. The version must be committed, because
// a peer takes it even after promising a higher Paxos ballot.
func (k *FoundKey) RepairOffer(peers []*Peer) Offer {
	version := coord.Version{Head: k.Newest, Value: k.Value}
	return Offer{Position: k.Position, Version: version, Intent: coord.IntentRepair, To: Without(peers, k.Holders)}
}

// Offerer writes versions to replicas in one round, without reads, retries, hedges or quorums. Offerer is the fast
// path of bulk copies: the caller passes every key that was not accepted to a quorum operation.
type Offerer struct {
	epoch  uint64
	clocks map[*Peer]NodeClock
}

// NewOfferer returns an Offerer for some peers of a view. Call NewOfferer before reading the versions, so that
// nodes reject versions that were read more than coord.MessageLifetime ago.
func NewOfferer(v *View, peers []*Peer) Offerer {
	o := Offerer{v.Topology.Epoch, make(map[*Peer]NodeClock, len(peers))}
	for _, p := range peers {
		if clock := p.NodeClock(); clock.Incarnation != 0 {
			o.clocks[p] = clock
		}
	}
	return o
}

// Send writes the versions of all offers to their replicas at once, and waits at most timeout for the outcomes.
// An offer is skipped if one of its replicas is unavailable or has recently timed out.
func (o Offerer) Send(offers []Offer, timeout time.Duration) {
	usable := make(map[*Peer]bool, len(o.clocks))
	for p := range o.clocks {
		usable[p] = p.Unavailable() == nil && p.Repairs.Waited() == 0 && p.queries.Waited() == 0
	}
	count := 0
	for i := range offers {
		offers[i].Accepted = len(offers[i].To) > 0 &&
			!slices.ContainsFunc(offers[i].To, func(p *Peer) bool { return !usable[p] })
		count += len(offers[i].To)
	}

	// The capacity suffices for all calls. The slice must not grow, because the calls in flight point into it.
	calls := make([]coord.Call, 0, count)
	out := new(CallGroup)
	deadline := time.Now().Add(timeout)
	for i := range offers {
		if offer := &offers[i]; offer.Accepted {
			for _, p := range offer.To {
				calls = append(calls, coord.Call{
					Kind: coord.CallApply, Intent: offer.Intent, Keyspace: offer.Keyspace,
					Key: offer.Key, Token: offer.Token,
					Epoch: o.epoch, Version: offer.Version, Deadline: deadline,
					Incarnation: o.clocks[p].Incarnation, NodeClock: o.clocks[p].Clock, Generation: p.Disk.Generation(),
				})
				out.Start(p.Replica, &calls[len(calls)-1])
			}
		}
	}
	out.Wait()

	late := !time.Now().Before(deadline)
	for i := range offers {
		offer := &offers[i]
		if !offer.Accepted {
			continue
		}
		for j, p := range offer.To {
			call := &calls[j]
			if late && errors.Is(call.Err, coord.ErrReplicaUnavailable) {
				p.Repairs.Note(timeout)
			}

			// A replica with a higher version does not count: that version may be an unfinished write (see package
			// protocol).
			holds := call.Err == nil && call.Held.Compare(&offer.Version.Head) == 0
			offer.Accepted = offer.Accepted && holds
			offer.Stored = offer.Stored || (holds && call.Age == 0)
		}
		calls = calls[len(offer.To):]
	}
}
