package sim

import (
	"cmp"
	"slices"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// learn records that a client's request at quorum has found a change, with or without a live value.
func (r *simRequest) learn(id coord.ChangeID, live bool) {
	change := r.key.changes[id]
	if change == nil || (r.client == nil && r.s.schedule == nil) {
		return
	}
	if !live && change.request != nil && change.request.ttl != 0 && !r.s.healed { // healing sets the clocks
		change.expired = max(change.expired, r.called)
	}
	for ; change != nil && !change.effective; change = change.saw {
		change.effective = true
		r.s.checkSeen(change)
	}
}

// checkExpiries checks that an expired value never returns: no update that found a value live
// takes effect if a request has found that value expired. Where clocks jump or drift, this holds only
// for updates whose function had run when the request began.
func (s *sim) checkExpiries() {
	w := &s.swarm
	agree := w.wrong == 0 && w.drift == 0 && w.every[faultNodeClock] == 0 &&
		w.every[faultCoordinatorClock] == 0
	for _, k := range s.keys {
		var returned []int
		for _, change := range k.changes {
			if change.effective && change.foundLive != 0 && change.saw != nil && change.saw.expired != 0 &&
				(agree || change.foundLive < change.saw.expired) {
				returned = append(returned, change.request.id)
			}
		}
		if len(returned) > 0 {
			s.violate(k, "expiry", "request #%d found a value live and took effect, although a client was told that "+
				"the value had expired", slices.Min(returned))
		}
	}
}

// lag returns how far two clocks can differ, unless they jump or drift.
func (s *sim) lag() time.Duration { return 2 * s.swarm.skew }

// ttl returns the lifetime of a value.
func (s *sim) ttl() time.Duration {
	return s.spread(10*time.Millisecond, cmp.Or(s.swarm.longestTTL, 2*s.swarm.hintLifetime))
}
