package rebalance

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/topology"
)

// targetError says that a migration waits for a node that is to receive data.
type targetError struct {
	node  string
	cause error
}

func (e *targetError) Error() string {
	return fmt.Sprintf("storage node %s cannot receive its data: %v", e.node, e.cause)
}

func (e *targetError) Unwrap() error { return e.cause }

// errNotStored is the cause of a targetError for a node that responds.
var errNotStored = errors.New("it has not stored a copied key; check its free space, its clock and its log")

// targets returns the nodes that must have their new ranges before the migration in progress completes. A forced
// removal and the healing of damage have no targets: they give up no readable copy, and cannot be cancelled.
func targets(v *cluster.View, moves []rangeMove, factors []int) (all []*cluster.Peer) {
	m := v.Migration
	if m.Force || m.Partial {
		return nil
	}
	if m.Kind == coord.MigrationAdd || m.Kind == coord.MigrationReplace {
		all = append(all, v.Peers[m.Node])
	}
	if m.Kind == coord.MigrationResize {
		factors = []int{max(m.From, m.To)}
	}
	for _, s := range moves {
		for _, rf := range factors {
			for _, p := range cluster.First(s.new, rf) {
				gains := s.lost(p) || !slices.Contains(cluster.First(s.old, rf), p)
				if gains && !slices.Contains(all, p) {
					all = append(all, p)
				}
			}
		}
	}
	return slices.DeleteFunc(all, func(p *cluster.Peer) bool { return rebuiltLater(v, p) })
}

// rebuiltLater reports whether a rebuild of a node's data waits for the end of the migration in progress.
// If the migration waited for that node, neither would ever end.
func rebuiltLater(v *cluster.View, p *cluster.Peer) bool {
	t := &v.Topology
	id := p.Node.ID
	return topology.RemovedByForce(t, id) || t.WaitingReplacement(id) != nil ||
		p.Disk.Fault() != nil || p.Damaged() != nil
}

// checkTargets returns a *targetError unless all peers respond, and their disks are registered.
func checkTargets(ctx context.Context, peers []*cluster.Peer) error {
	ctx, cancel := context.WithTimeout(ctx, cluster.BackgroundTimeout)
	defer cancel()
	_, errs := cluster.AskEach(peers, func(p *cluster.Peer) (coord.NodeDescription, error) { return p.Describe(ctx) })
	for i, p := range peers {
		switch {
		case errs[i] != nil:
			return &targetError{p.Node.ID, errs[i]}
		case p.Node.UUID == "":
			return &targetError{p.Node.ID, errors.New("its data directory is not registered yet")}
		}
	}
	return nil
}

// checkStored returns a *targetError unless p has the newest version of each key, or a higher version.
// The keys were found by the scan req, and are in its order.
func checkStored(
	ctx context.Context, v *cluster.View, p *cluster.Peer, req coord.ScanRequest, keys []*cluster.FoundKey,
) error {
	req.ValueBytes = 0
	for len(keys) > 0 {
		req.Span.Last = keys[len(keys)-1].Token // The node need not search the rest of the span.
		responses, err := cluster.ScanAll(ctx, v, []*cluster.Peer{p}, cluster.AtLeast(1), req)
		if err != nil {
			return &targetError{p.Node.ID, err}
		}
		page := responses[0].Page
		for _, item := range page.Items {
			if len(keys) > 0 && item.Position == keys[0].Position && item.Head.Compare(&keys[0].Newest) >= 0 {
				keys = keys[1:]
			}
		}
		if len(keys) > 0 && (page.Next == nil || page.Next.Compare(keys[0].Position) >= 0) {
			return &targetError{p.Node.ID, errNotStored}
		}
		req.After = page.Next
	}
	return nil
}
