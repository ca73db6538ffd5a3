package scripts

import (
	"fmt"
	"hash/maphash"
	"time"

	"github.com/pairdb/coordinator/coord"
)

// slotWait is how long a run waits for a slot.
const slotWait = 3 * time.Second

var errNoSlot = fmt.Errorf("%w: too many long scripts are running", coord.ErrOverloaded)

// slots limits how many runs and compilations with the full budget happen at once. One tenant may take half of
// the slots. Tenants are hashed into a fixed number of buckets, so memory does not grow with the tenants.
type slots struct {
	all     chan struct{}
	seed    maphash.Seed
	tenants [64]chan struct{}
}

func newSlots(n int) *slots {
	s := &slots{all: make(chan struct{}, n), seed: maphash.MakeSeed()}
	for i := range s.tenants {
		s.tenants[i] = make(chan struct{}, n/2)
	}
	return s
}

func (s *slots) take(tenant string) (release func(), err error) {
	own, timeout := s.tenants[maphash.String(s.seed, tenant)%uint64(len(s.tenants))], time.After(slotWait)
	select {
	case own <- struct{}{}:
	case <-timeout:
		return nil, errNoSlot
	}
	select {
	case s.all <- struct{}{}:
		return func() { <-s.all; <-own }, nil
	case <-timeout:
		<-own
		return nil, errNoSlot
	}
}
