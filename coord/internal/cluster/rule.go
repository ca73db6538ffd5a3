package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
	"github.com/pairdb/coordinator/ring"
)

// maxCheckedPages bounds checkUnrecordedKeys, which is part of a request.
const maxCheckedPages = 100

// checkUnrecordedKeys fails if a new tenant would inherit keys that another rule has placed. Such keys exist if all
// copies of a tenant's record were lost. Usually the keyspace is empty, which costs each node one short call.
func (t *Tenants) checkUnrecordedKeys(ctx context.Context, v *View, spec coord.TenantSpec, keyspace string) error {
	// Nodes that are down prevent a creation only if the keyspace is known to have keys.
	nodes := v.IntactMembers()
	need := 0
	if slices.Contains(t.catalog.Stats().Unrecorded, keyspace) {
		need = coord.Majority(len(nodes))
	}

	req := coord.ListRequest{Span: ring.Everything(), Keyspace: keyspace, Order: coord.ByName, Limit: coord.MaxScanPage}
	for range maxCheckedPages {
		responses, err := scanAtLeast(ctx, nodes, need, req)
		if err != nil {
			return fmt.Errorf("check the partition rule of the keys that tenant %q inherits: %w", spec.ID, err)
		}
		found, next := MergeInOrder(req.Order, responses)
		for _, key := range found {
			rules := rulesOf(spec.ID, key.Position)
			if len(rules) > 0 && !slices.Contains(rules, spec.PartitionBy) {
				return fmt.Errorf("%w: storage nodes hold keys of tenant %q that partition_by %v would not find; "+
					"create it with partition_by %v", coord.ErrInvalidRequest, spec.ID, spec.PartitionBy, rules[0])
			}
			if len(rules) == 1 {
				return nil
			}
		}
		if next == nil {
			break
		}
		req.After = next
	}
	return nil
}

// scanAtLeast asks all nodes for a page, and fails if fewer than need respond.
func scanAtLeast(ctx context.Context, nodes []*Peer, need int, req coord.ListRequest) ([]ScanResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, BackgroundTimeout)
	defer cancel()
	pages, errs := AskEnough(ctx, nodes, AtLeast(need), protocol.RequestStragglerWait,
		func(ctx context.Context, p *Peer) (coord.ScanPage, error) { return AskAtAnyEpoch(ctx, p, req) })

	var responses []ScanResponse
	for i, p := range nodes {
		if errs[i] == nil {
			responses = append(responses, ScanResponse{Peer: p, Page: pages[i]})
		}
	}
	if len(responses) < need {
		return nil, fmt.Errorf("%w: %w", coord.ErrNoQuorum, errors.Join(errs...))
	}
	return responses, nil
}

// rulesOf returns the rules that give a stored key its token. For a key without a tag, two rules agree.
func rulesOf(tenant string, key coord.Position) []ring.PartitionRule {
	all := []ring.PartitionRule{ring.ByKey, ring.ByTag, ring.ByTenant}
	return slices.DeleteFunc(all, func(rule ring.PartitionRule) bool {
		return ring.Partitioner{Tenant: tenant, Rule: rule}.Token(key.Key) != key.Token
	})
}
