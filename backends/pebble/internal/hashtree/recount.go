package hashtree

import (
	"slices"
	"sync"

	"github.com/pairdb/coordinator/backends/pebble/internal/expiry"
	"github.com/pairdb/coordinator/backends/pebble/internal/layout"
	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/ring"
)

// Recount adds up the records of a span while commits continue.
//
// The span is counted part by part, each from its own snapshot, so no snapshot lives long. From the moment of a part's
// snapshot, the Recount also receives the commits to that part. After the last part, it is as current as the tree.
//
// Any goroutine may call Count. The other methods belong to the goroutine that commits.
type Recount struct {
	Span ring.Span

	mu sync.Mutex
	counts
	covered ring.Span // covered has the parts that have begun.
}

// Begin starts a recount of all tokens, or of a span from Remainder, NextSplit or NextCrowded. End must follow.
// Any goroutine may call Begin, Running and End.
func (t *Tree) Begin(span ring.Span) *Recount {
	t.mu.Lock()
	defer t.mu.Unlock()
	nothing := ring.Span{First: 1, Last: 0}
	r := &Recount{Span: span, counts: oneLeaf(t.limits), covered: nothing}
	if span.Last == lastToken { // A split never ends there, and needs only one leaf.
		r.counts = t.blank()
		r.cutEmptyLeaves(t.boundaries()) // An audit must check the halves of crowded leaves too.
	}
	t.recounts = append(t.recounts, r)
	return r
}

// Remainder returns the span with which an audit continues, if Confirm has accepted the tokens below next.
func (t *Tree) Remainder(next ring.Token) ring.Span {
	t.mu.Lock()
	defer t.mu.Unlock()
	return ring.Span{First: t.span(t.leafOf(next)).First, Last: lastToken}
}

// Confirm compares the tree's checksums with the parts that a recount has finished. If they agree, next is the first
// token that was not compared. Only a recount of all tokens can check the keyspaces' coord.Usage.
func (t *Tree) Confirm(r *Recount) (next ring.Token, ok bool) {
	next = r.Span.First
	var before prefix // before has the keys that precede the recount.
	counted := r.Summary().prefixes
	for _, p := range t.Summary().prefixes {
		if p.last < r.Span.First {
			before = p
		}
		for counted[0].last < p.last {
			counted = counted[1:]
		}
		if !r.covered.Contains(p.last) || counted[0].last != p.last {
			continue
		}

		want := prefix{last: p.last, keys: p.keys - before.keys, sum: p.sum ^ before.sum, bytes: p.bytes - before.bytes}
		if counted[0] != want {
			return 0, false
		}
		next = p.last + 1
	}
	return next, true
}

// Running reports whether a recount has neither ended nor been cancelled by Invalidate.
func (t *Tree) Running(r *Recount) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Contains(t.recounts, r)
}

// End stops passing commits to a recount. It may be called twice.
func (t *Tree) End(r *Recount) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.recounts = slices.DeleteFunc(t.recounts, func(other *Recount) bool { return other == r })
}

// Cover begins the next part, which ends at a token. The caller takes the part's snapshot before the next commit.
func (r *Recount) Cover(last ring.Token) { r.covered = ring.Span{First: r.Span.First, Last: last} }

// Count adds a record of the current part's snapshot.
func (r *Recount) Count(key *coord.Position, head *coord.Head, size int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.apply(&Change{Key: key, Before: &coord.Head{}, After: head, SizeAfter: size})
}

// follow adds those changes of a commit that no later snapshot will supply.
func (r *Recount) follow(changes []Change) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for i := range changes {
		if r.covered.Contains(changes[i].Key.Token) {
			r.apply(&changes[i])
		}
	}
}

// CatchUp moves the cutoff of a finished recount of all tokens one step towards a position, and reports whether it
// has arrived. The cutoff cannot move earlier, because the index also lists the values that are not counted yet.
func (r *Recount) CatchUp(index *expiry.Index, to expiry.Position) (arrived bool, err error) {
	if r.cutoff == to {
		return true, nil
	}
	reached, growth, err := index.Move(r.cutoff, to)
	if err != nil {
		return false, err
	}
	r.cutoff = reached
	r.sizes.addAll(growth)
	return reached == to, nil
}

// Refines reports whether a finished recount has a finer grid than the tree, as after the deletion of many tenants.
func (r *Recount) Refines(t *Tree) bool { return r.bits > t.bits }

// Adopt replaces the tree's content by a finished recount of all tokens, which is still Running.
func (t *Tree) Adopt(b *layout.Batch, r *Recount) {
	t.End(r)
	t.DiscardLog(b)

	t.mu.Lock()
	defer t.mu.Unlock()
	r.edges = t.edges // The ring may have changed during the recount.
	t.counts = r.counts
	t.totals.Counted = true
}

// Split gives the span of a finished recount its own leaf. It returns false if the span no longer begins a leaf that
// goes on beyond it, or if the recount was cancelled.
func (t *Tree) Split(b *layout.Batch, r *Recount) bool {
	at := t.leafOf(r.Span.First)
	whole := t.span(at)
	if !t.Running(r) || whole.First != r.Span.First || whole.Last <= r.Span.Last {
		return false
	}
	t.End(r)

	left := leaf{first: whole.First, entries: r.leaves[0].entries}
	right := leaf{first: r.Span.Last + 1, entries: combine(t.leaves[at].entries, left.entries, -1)}
	left.entries = slices.Clone(left.entries) // The leaf must not keep the recount's spare room alive.
	halves := []leaf{left, right}
	if t.log.active {
		t.beginRecord().leaves(halves, whole.Last)
		t.log.put(b)
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	t.replace(halves, whole.Last)
	t.fit()
	return true
}
