package engine

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/pairdb/coordinator/coord"
)

// askEach asks nodes the same thing at the same time, except those that are known
// to be unavailable. The results are in the order of the peers.
func askEach[T any](peers []*peer, ask func(*peer) (T, error)) (answers []T, errs []error) {
	answers, errs = make([]T, len(peers)), make([]error, len(peers))
	var all sync.WaitGroup
	for i, p := range peers {
		if errs[i] = p.unavailable(); errs[i] == nil {
			all.Go(func() { answers[i], errs[i] = ask(p) })
		}
	}
	all.Wait()
	return answers, errs
}

// scan asks the node for a page.
func (p *peer) scan(ctx context.Context, req coord.ScanRequest) (coord.ScanPage, error) {
	req.Generation = p.disk.generation()
	return p.replica.Scan(ctx, req)
}

// scanAnswer is one node's answer to a scan that several nodes were asked for.
type scanAnswer struct {
	peer *peer
	page coord.ScanPage
}

// scanAll asks nodes for the same page of a scan. It returns the answers, and the
// errors of the nodes that did not answer.
func scanAll(ctx context.Context, peers []*peer, req coord.ScanRequest) (answers []scanAnswer, failure error) {
	ctx, cancel := context.WithTimeout(ctx, migrationTimeout)
	defer cancel()
	pages, errs := askEach(peers, func(p *peer) (coord.ScanPage, error) { return p.scan(ctx, req) })
	for i, p := range peers {
		if errs[i] == nil {
			answers = append(answers, scanAnswer{p, pages[i]})
		} else {
			failure = errors.Join(failure, fmt.Errorf("scan storage node %s: %w", p.node.ID, errs[i]))
		}
	}
	return answers, failure
}

// foundKey is a key in the answers to a scan.
type foundKey struct {
	coord.Position
	newest  coord.Head
	holders []*peer // the nodes that answered with the newest version
	changed bool    // a node has stored it since the moment that the scan named
}

// mergeScans merges the answers to one scan, in order, up to the least position
// that all of them have covered. The scan continues after next, which is nil at
// its end.
func mergeScans(answers []scanAnswer) (found []foundKey, next *coord.Position) {
	for i := range answers {
		if n := answers[i].page.Next; n != nil && (next == nil || n.Compare(*next) < 0) {
			next = n
		}
	}
	at := make([]int, len(answers))
	for {
		var least *coord.Position
		for i := range answers {
			if items := answers[i].page.Items; at[i] < len(items) {
				if p := &items[at[i]].Position; least == nil || p.Compare(*least) < 0 {
					least = p
				}
			}
		}
		if least == nil || next != nil && least.Compare(*next) > 0 {
			return found, next
		}
		k := foundKey{Position: *least, holders: make([]*peer, 0, min(len(answers), maxTargets))}
		for i := range answers {
			if items := answers[i].page.Items; at[i] < len(items) && items[at[i]].Position == k.Position {
				k.changed = k.changed || !items[at[i]].Unchanged
				switch order := items[at[i]].Head.Compare(&k.newest); {
				case order > 0:
					k.newest, k.holders = items[at[i]].Head, append(k.holders[:0], answers[i].peer)
				case order == 0:
					k.holders = append(k.holders, answers[i].peer)
				}
				at[i]++
			}
		}
		found = append(found, k)
	}
}

// lacking reports whether any of the peers holds less than the newest version of
// the key, or did not answer.
func (k *foundKey) lacking(peers []*peer) bool {
	return slices.ContainsFunc(peers, func(p *peer) bool { return !contains(k.holders, p) })
}
