package sim

import (
	"strconv"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/protocol"
)

// simLeaseTTL is how long a client has a lease without renewing it.
const simLeaseTTL = 200 * time.Millisecond

// simHold is the lease that a client believes to have.
type simHold struct {
	until protocol.Instant // as the client counts
	token int64            // 0: none
}

// prepareLease makes a request one for the lease that is stored under its key.
func (c *simClient) prepareLease(r *simRequest) {
	s := c.s
	hold := &r.key.holds[c.id]
	r.kind = requestLease
	r.level = coord.Quorum
	r.asked = s.now
	if hold.token != 0 && s.chance(0.2) {
		r.kind = requestRelease
		r.token = hold.token
		*hold = simHold{}
		return
	}
	for _, other := range r.key.holds {
		r.token = max(r.token, other.token)
	}
}

// lease runs the UpdateFunc of leases that clients use.
func (r *simRequest) lease(found coord.State, now time.Time) (coord.Mutation, any) {
	update := coord.ReleaseLease(r.token)
	if r.kind == requestLease {
		update = coord.AcquireLease(strconv.Itoa(r.client.id), "", simLeaseTTL)
	}
	mutation, response := update(found, now)
	return mutation, updateResponse{
		found: found, changed: mutation.Kind != coord.MutationNone, lease: response.(coord.LeaseResponse),
	}
}

// checkLease checks that no two clients have the lease at the same time, as they count, and
// that fencing tokens increase.
func (r *simRequest) checkLease(seen *updateResponse, change coord.ChangeID) {
	s := r.s
	k := r.key
	if r.kind != requestLease || !seen.changed {
		return
	}
	hold := simHold{r.asked.Add(simLeaseTTL - simLeaseTTL/50), seen.lease.Token} // clocks drift
	if hold.token == 0 {
		hold.token = change.Timestamp
	}
	own := &k.holds[r.client.id]
	if hold.token < r.token || (hold.token == r.token && own.token != r.token) {
		s.violate(k, "leases", "client %d has the lease with the fencing token %d, but %d was known before it asked",
			r.client.id, hold.token, r.token)
	}
	if hold.until <= s.now {
		return
	}
	for id, other := range k.holds {
		if id != r.client.id && other.until > s.now {
			s.violate(k, "leases", "client %d has the lease until %v, and client %d until %v",
				r.client.id, time.Duration(hold.until), id, time.Duration(other.until))
		}
	}
	*own = hold
}
