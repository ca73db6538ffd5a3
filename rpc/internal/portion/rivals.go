package portion

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/pairdb/coordinator/coord"
	"github.com/pairdb/coordinator/coord/backoff"
	pb "github.com/pairdb/coordinator/rpc/coordinatorpb"
	"github.com/pairdb/coordinator/rpc/entry"
	"github.com/pairdb/coordinator/rpc/entry/turns"
	"github.com/pairdb/coordinator/rpc/limit"
)

// Requests with a limit all want the first matches. Three things keep them from taking each other's candidates:
//
//   - Responses lead the clients of a contended prefix to one coordinator (entry.Transaction.Follow).
//   - There, the requests take turns (package turns).
//   - A request that loses its candidates all the same asks for more spare ones, and pauses for a random time.
//
// So the requests spread out in time, and never over the keys. Whoever skipped a key without knowing that a rival takes
// it could delete a newer entry of a log, and keep an older one.

const (
	// After its first loss, a request asks for at least firstSpares. That doubles up to maxDoublings times.
	firstSpares  = 8
	maxDoublings = 2
	// Each member of a turn reads the keys of all members, so these have at most sharedKeys and sharedBytes.
	sharedKeys  = 16
	sharedBytes = 32 << 10
	// Under a rate, they have at most one part in sharedParts of what a step may cost.
	sharedParts = 100
)

// errTaken ends a transaction without a receipt, so that the request can query again.
var errTaken = fmt.Errorf("%w: other requests have changed the keys that the query has found", coord.ErrContention)

var errNoTurn = fmt.Errorf("%w: too many requests want the first keys of this prefix", coord.ErrContention)

// execute queries and changes, until rivals leave the request its keys or its time is over.
func (c *change) execute(ctx context.Context) (*pb.ChangeWhereResponse, error) {
	c.giveUp = limit.Within(ctx, c.gate.MaxTimeout())
	for losses := 0; ; losses++ {
		response, err := c.attemptInTurn(ctx, c.sparesAfter(losses))
		if !c.queriesAgain(err) {
			return response, err
		}

		// A first loss has shown that the prefix is contended, and the turns will probably prevent a second.
		if losses > 0 || c.hadTurn {
			longest := min(time.Since(c.began)<<min(losses+1, 4), time.Until(c.giveUp)/4)
			backoff.Sleep(ctx, rand.N(max(longest, 1))) // If ctx has ended, the next query reports that.
		}
	}
}

// queriesAgain reports whether another attempt follows one that has ended with err. The client should learn that
// nothing was applied, so no attempt begins that would meet the deadline.
func (c *change) queriesAgain(err error) bool {
	return errors.Is(err, errTaken) && time.Until(c.giveUp) > 2*time.Since(c.began)
}

// sparesAfter returns how many spare candidates a request asks for, after rivals have taken its candidates some times.
func (c *change) sparesAfter(losses int) int {
	if losses == 0 {
		return 0
	}
	return max(firstSpares, min(c.limit, coord.MaxTransactionKeys)/8) << min(losses-1, maxDoublings)
}

// attemptInTurn makes one attempt. If rivals want the same keys, it first waits for the request's turn.
func (c *change) attemptInTurn(ctx context.Context, spares int) (*pb.ChangeWhereResponse, error) {
	req := c.request
	room := 1
	c.hadTurn = c.hasLimit() && c.gate.IsContended(req.TenantId, req.Prefix)
	if c.hadTurn {
		waiting, cancel := context.WithTimeout(ctx, time.Until(c.giveUp)/2)
		turn := c.gate.Turns.Await(waiting, turns.Name{Tenant: req.TenantId, Prefix: req.Prefix}, c.limit)
		cancel()
		if turn == nil {
			return nil, entry.BeforeTransaction(errNoTurn, req.IdempotencyKey)
		}
		defer func() { turn.End(room) }()
		spares += turn.Others()
	}

	c.began = time.Now()
	found, err := c.search(ctx, spares)
	if err != nil {
		return nil, entry.BeforeTransaction(err, req.IdempotencyKey)
	}
	room = c.roomOfTurn(found)
	return c.changeFound(ctx, found)
}

// roomOfTurn returns how many keys like the candidates the members of one turn can afford to read.
func (c *change) roomOfTurn(found *candidates) int {
	keys, bytes := sharedKeys, sharedBytes
	if c.budget.Names > 0 {
		keys = min(keys, c.budget.Names/coord.NamesPerOperation/sharedParts)
	}
	if c.budget.Bytes > 0 {
		bytes = min(bytes, c.budget.Bytes/sharedParts)
	}
	average := found.bytes(len(found.Keys)) / max(len(found.Keys), 1)
	return min(keys, bytes/max(average, 1))
}

// withSpares returns how many candidates the transaction of a whole call has. Large spares would cost more than another
// attempt.
func (c *change) withSpares(found *candidates) int {
	count := min(len(found.Keys), c.limit)
	room := max(found.bytes(count), coord.SharedRoundBytes)
	for ; count < len(found.Keys) && found.Metadata[count].Size <= room; count++ {
		room -= found.Metadata[count].Size
	}
	return count
}
