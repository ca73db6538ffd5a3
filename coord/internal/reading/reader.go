// Package reading runs a query where its data lies, and makes the result show one moment during the call.
//
// One replica of each part walks a snapshot, and the rest of a majority vouches for it. Package fringe has those rules,
// and decides. This package chooses the nodes (cluster.Panel), carries the messages, and finds a way on after a void
// try:
//
//   - After a change, it tries again. From the fifth try on, it claims the names, so that younger writers wait. If they
//     were claimed a moment ago, it first lets the writers have their turn. Under a claim, a reading does not walk, and
//     waits for no rate. The claim ends when the reading is final, or after a second (claim.go).
//   - If the digests are unexplained, it asks for longer tails, then for other majorities, and then for digests of only
//     its own names. If those differ too, it compares the names, and repairs the keys that differ (remedy.go).
//
// The invariant: nothing of a walk is shown before its Try is final, and nothing that a repair reads is shown at all.
//
// The price is that a query waits while one node is down and another is behind, until its own names are repaired. A
// long one also keeps a snapshot on its executors, which delays erasure.
//
// The command "make test PART=query" tests this package.
package reading

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/internal/cluster"
	"github.com/pairdb/coordinator/coord/internal/kv"
)

// ErrTryAgain means that a Reading is void. The caller must open another one, with the same Reader.
var ErrTryAgain = errors.New("the reading must begin again")

// Service has what the readings of a coordinator share. It is safe for concurrent use, and needs a call of Close.
type Service struct {
	Cluster *cluster.Cluster
	Keys    *kv.Executor
	// Settle is txn.Manager.SettleUpTo, which reads keys at quorum after waiting for their locks.
	Settle func(
		ctx context.Context, m coord.Meter, tenant string, keys []coord.KeyVersion, maxValue int,
	) (omitted []bool, _ error)
	// RepairTenant compares the replicas of a tenant by their hash trees.
	RepairTenant func(ctx context.Context, tenant string) error
	// WriteTimeout limits a round. Closing a tenant waits that long, so no snapshot is opened afterwards.
	WriteTimeout time.Duration
	Claims       *atomic.Uint64 // Claims counts the calls that have held back writers.

	habits  sync.Map // habits maps a keyspace to its *habit.
	repairs repairs
}

// Close ends the repairs that have outlasted their readings.
func (s *Service) Close() { s.repairs.close() }

// Payer charges the tenant of a request.
type Payer interface {
	// PayWalk spends the work of the nodes, and their reads of long values. It never waits.
	PayWalk(work coord.Work, reads int)
	// PayReads spends some quorum reads. If it may wait, it fails unless the tenant can afford them in time.
	PayReads(ctx context.Context, keys int, mayWait bool) error
}

// Reader has what outlasts the tries of one call. The caller sets the exported fields, and must call End.
type Reader struct {
	*Service
	Meter coord.Meter
	Payer Payer

	rounds int
	// notBefore is the latest time at which a try has had to judge expiries.
	notBefore int64
	claim     claim
	claimed   []*cluster.Peer // claimed has the nodes that know a transaction's claim on keyspace.
	keyspace  string
	remedy    remedy

	// These fields are those of a cluster.PanelRequest.
	shunned       []*cluster.Peer
	unfit, failed map[*cluster.Peer]error
	// silences counts the rounds that have given up on a node. Each doubles the patience of the later ones.
	silences int
	// outageEnds is when the call fails, if too few nodes respond until then. It is zero while enough do.
	outageEnds time.Time
}

// Rounds returns how often the call has asked the nodes for reports.
func (r *Reader) Rounds() int { return r.rounds }

// Claiming reports whether writers are waiting for the call. It must wait for no rate then.
func (r *Reader) Claiming() bool { return r.claim.Valid() }

var (
	errRestless = fmt.Errorf("%w: writers have changed the keys until the deadline; "+
		"read a narrower range, or keep a running total", coord.ErrContention)
	errBehind = fmt.Errorf("%w: the replicas that respond differ in these keys, and are being repaired",
		coord.ErrNoQuorum)
)

// End ends any claim in the background, and returns the error of the call, given that of its last try.
func (r *Reader) End(ctx context.Context, err error) error {
	r.release(ctx)
	switch {
	case err == nil || !errors.Is(ctx.Err(), context.DeadlineExceeded):
		return err
	case r.remedy.waits:
		return errBehind
	case r.claim.restless:
		return errRestless
	}
	return err
}
