package fringe

import (
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// The tails of the logs begin at about the same time, but a write reaches each replica at another. So if only some
// tails have a change, the others may be about to get it, or may have got it before they begin. A try guesses, and the
// digests tell whether all guesses were right. A wrong one can only void the try.

// guess reports whether the replicas whose tails lack a change have had it before.
type guess func(*coord.LoggedChange) bool

// Difference is a key of which the replicas held different versions at the moment.
type Difference struct {
	Key     string
	Age     time.Duration // Age is that of the oldest change that not all have had.
	Touches bool
}

// Differences returns the keys that a repair would take out of the next try's fringe.
func (t *Try) Differences() []Difference {
	for i := range t.differing {
		changes := t.fringe[t.differing[i].Key]
		t.differing[i].Touches = t.hasAnyRow(changes) && t.altersValue(changes)
	}
	return t.differing
}

// history is what the replicas of one part have logged of one key.
type history struct {
	part   coord.Part
	chains []chain // chains has an element for each witness whose tail has the key.
}

// chain is the changes of one key in one tail.
type chain struct {
	witness *Witness
	changes []*coord.LoggedChange
	early   int // early is how many of the changes precede the window.
}

// partState is the comparison of the replicas of one part.
type partState struct {
	witnesses []*Witness
	digests   []uint64 // digests are in the order of witnesses, and lack the windows.
	reach     time.Duration
	histories []*history
}

// findFringe applies rules 6, 7 and 9.
func (t *Try) findFringe(witnesses []Witness) {
	parts := map[coord.Part]*partState{}
	byKey := map[string]*history{}
	for i := range witnesses {
		w := &witnesses[i]
		if len(w.Digests) != len(w.Parts) {
			t.unexplained = append(t.unexplained, w.Parts...)
			continue
		}
		for j, part := range w.Parts {
			p := parts[part]
			if p == nil {
				p = &partState{reach: w.Reach}
				parts[part] = p
			}
			p.witnesses = append(p.witnesses, w)
			p.digests = append(p.digests, w.Digests[j])
			p.reach = min(p.reach, w.Reach)
		}
		for j := range w.Changes {
			if c := &w.Changes[j]; parts[c.Part] != nil {
				parts[c.Part].note(byKey, w, c)
			}
		}
	}

	for part, p := range parts {
		if !t.explain(p) {
			t.unexplained = append(t.unexplained, part)
		}
	}
}

// note adds a change of the latest witness to the history of its key.
func (p *partState) note(byKey map[string]*history, w *Witness, c *coord.LoggedChange) {
	h := byKey[c.Key]
	if h == nil {
		h = &history{part: c.Part}
		byKey[c.Key] = h
		p.histories = append(p.histories, h)
	}
	if len(h.chains) == 0 || h.chains[len(h.chains)-1].witness != w {
		h.chains = append(h.chains, chain{witness: w})
	}

	own := &h.chains[len(h.chains)-1]
	own.changes = append(own.changes, c)
	if c.Age > w.window() {
		own.early = len(own.changes)
	} else {
		p.digests[len(p.digests)-1] ^= delta(c)
	}
}

// delta returns what a change does to a digest.
func delta(c *coord.LoggedChange) uint64 {
	if c.Passed {
		return 0
	}
	return c.Before.Sum ^ c.After.Sum
}

// explain adds the fringe of a part, and reports false if no guess explains its digests.
func (t *Try) explain(p *partState) bool {
	isOld := func(c *coord.LoggedChange) bool { return c.Age > p.reach/2 }
	// A repair brings a replica what the others have had for long.
	isOldOrLate := func(c *coord.LoggedChange) bool {
		return isOld(c) || (c.After.Timestamp != 0 && c.After.Timestamp < t.At-int64(p.reach))
	}
	// If a log has forgotten nothing for long, any change in it may be a lasting difference.
	never := func(*coord.LoggedChange) bool { return false }

	for _, othersHave := range [...]guess{isOld, isOldOrLate, never} {
		if p.agrees(othersHave) {
			for _, h := range p.histories {
				t.addFringe(h, len(p.witnesses), othersHave)
			}
			return true
		}
	}
	return false
}

// agrees reports whether the digests are equal without the differences.
func (p *partState) agrees(othersHave guess) bool {
	digests := slices.Clone(p.digests)
	for _, h := range p.histories {
		common, found := h.common(len(p.witnesses), othersHave)
		if !found {
			return false
		}
		for i := range h.chains {
			own := &h.chains[i]
			digests[slices.Index(p.witnesses, own.witness)] ^= own.heldAt(own.early).Sum ^ common.Sum
		}
	}
	return len(slices.Compact(digests)) == 1
}

// heldAt returns the version that the replica held after the first n changes of the chain.
func (c *chain) heldAt(n int) *coord.LoggedVersion {
	for _, change := range slices.Backward(c.changes[:n]) {
		if !change.Passed {
			return &change.After
		}
	}
	for _, change := range c.changes[n:] {
		if !change.Passed {
			return &change.Before
		}
	}
	return &c.changes[0].Before
}

// lastHolding returns the most changes before the window after which the replica held a version, or -1.
func (c *chain) lastHolding(sum uint64) int {
	for n := c.early; n > 0; n-- {
		if change := c.changes[n-1]; !change.Passed && change.After.Sum == sum {
			return n
		}
	}
	if c.heldAt(0).Sum == sum {
		return 0
	}
	return -1
}

// common returns the last version that all of some number of replicas have held before their windows.
func (h *history) common(replicas int, othersHave guess) (_ *coord.LoggedVersion, found bool) {
	first := &h.chains[0]
	for n := first.early; n >= 0; n-- {
		if n > 0 && first.changes[n-1].Passed {
			continue
		}
		candidate := first.heldAt(n)
		inAllChains := true
		othersHaveIt := len(h.chains) == replicas
		for i := 0; i < len(h.chains) && inAllChains; i++ {
			at := h.chains[i].lastHolding(candidate.Sum)
			inAllChains = at >= 0
			othersHaveIt = othersHaveIt || at == 0 || (at > 0 && othersHave(h.chains[i].changes[at-1]))
		}
		if inAllChains && othersHaveIt {
			return candidate, true
		}
	}
	return nil, false
}

// addFringe adds a key's difference, and its changes in the windows.
func (t *Try) addFringe(h *history, replicas int, othersHave guess) {
	common, _ := h.common(replicas, othersHave)
	var changes []*coord.LoggedChange
	var oldest time.Duration
	for i := range h.chains {
		own := &h.chains[i]
		for j := own.lastHolding(common.Sum); j < len(own.changes); j++ {
			c := own.changes[j]
			if c.Passed && c.After.Timestamp < common.Timestamp {
				continue // A committed version has replaced it before the moment.
			}
			changes = append(changes, c)
			if j < own.early && !c.Passed {
				oldest = max(oldest, c.Age)
			}
		}
	}

	for _, c := range changes {
		add(&t.fringe, c)
	}
	if oldest > 0 {
		t.differing = append(t.differing, Difference{Key: changes[0].Key, Age: oldest})
	}
}
